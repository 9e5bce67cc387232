import { randomBytes } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { Agent, request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { EDGE_DEFAULTS } from '../../../node/http/cache/context.ts';
import { arrived } from '../../../protocol/core/replica.ts';
import { fileOfHead, HEAD_BYTES, sliceOf } from '../../../protocol/core/slices.ts';
import { type EdgeSetting, type EdgeUnderTest, realClock, startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import { elapse } from '../../support/real-time.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';
import { siteOf } from './checks/crowd.ts';

const FILM = randomBytes(12 * MIB + 123);
/** Localhost has no quotas. */
const dispatcher = new Agent({ localAddress: '127.0.1.1' });
/** Pauses pass a hundred times faster, except the short ones and the wait for a head. */
const clock = {
  ...realClock,
  after: (ms: number, run: () => void) => realClock.after(ms < 400 || ms === 2_500 ? ms : ms / 100, run),
};
/** One client waits while another reads, so its timeout is a real minute under that clock. */
const FEW_CONNECTIONS = { originConnections: 4, clientTimeoutMs: 6_000_000 };

let origin: FileOrigin;
let under: EdgeUnderTest;
async function begin(setting: Partial<EdgeSetting> = {}, path = '/film'): Promise<void> {
  origin = new FileOrigin();
  origin.put(path, FILM);
  under = await startEdge({ origin: await origin.listen(), deps: { clock }, ...setting });
}
afterEach(async () => {
  await under.close();
  origin.close();
});

const open = (range?: string, more: Record<string, string> = {}, path = '/film') =>
  request(under.url + path, { dispatcher, headers: { ...(range && { range: `bytes=${range}` }), ...more } });
const pause = () => elapse(200, 'silence');
const slices = () => [...under.index.replicas.values()].flat().filter(({ key }) => sliceOf(key));
const spendLink = () => {
  origin.refuse = () => (origin.requests.length > 1 ? [410] : undefined);
};

async function expectBody(response: ReturnType<typeof open>, expected: Buffer = FILM): Promise<void> {
  expect((await buffer((await response).body)).equals(expected)).toBe(true);
}

/** Stores the head and the first slice, so that a download starts without a response of its own. */
async function storeStart(path = '/film'): Promise<void> {
  await expectBody(open(`0-${MIB - 1}`, {}, path), FILM.subarray(0, MIB));
  await expect.poll(() => slices().length).toBe(1);
  origin.requests.length = 0;
}

const RANGES = [
  [undefined, FILM],
  ['0-', FILM],
  ['0-1', FILM.subarray(0, 2)],
  [`100-${5 * MIB}`, FILM.subarray(100, 5 * MIB + 1)],
  [`${MIB + 7}-`, FILM.subarray(MIB + 7)],
  ['-500', FILM.subarray(-500)],
] as const;

describe.runIf(hasLoopbackNetwork()).each(RANGES)(
  'A one-time link, requested with the range %s',
  (range, expected) => {
    it('reaches the origin once and unchanged if it is private', async () => {
      await begin();
      origin.fields = { 'cache-control': 'private' };
      spendLink();
      await expectBody(open(range), expected);
      expect(origin.requests.map((headers) => headers.range)).toEqual([range && `bytes=${range}`]);
    });

    it.each([undefined, 'max-age=60'])('survives a pause with Cache-Control: %s', async (control) => {
      await begin();
      origin.fields = { 'cache-control': control };
      spendLink();
      const response = open(range);
      await response.then(pause);
      await expectBody(response, expected);
    });
  },
);

describe.runIf(hasLoopbackNetwork())('The response to a client’s own request', () => {
  it('follows its If-Range', async () => {
    await begin();
    origin.fields = { 'cache-control': 'private' };
    await expectBody(open('5-', { 'if-range': '"old"' }));
    await expectBody(open('5-', { 'if-range': '"1"' }), FILM.subarray(5));
    expect(origin.requests).toHaveLength(2);
  });

  it.each(['private', 'max-age=60'])('is the only one if the origin ignores ranges (%s)', async (control) => {
    await begin();
    origin.fields = { 'cache-control': control };
    origin.ignored.add('range');
    await expectBody(open(`${9 * MIB}-`), control === 'private' ? FILM : FILM.subarray(9 * MIB));
    expect(origin.requests).toHaveLength(1);
  });

  it('takes two requests if a small stored file has become a large private one', async () => {
    await begin();
    origin.fields = { 'cache-control': 'max-age=1, must-revalidate' };
    origin.put('/film', FILM.subarray(0, 100));
    await expectBody(open(), FILM.subarray(0, 100));
    await elapse(1_100, 'expiry');
    origin.fields = { 'cache-control': 'private' };
    origin.put('/film', FILM);
    await expectBody(open(`${9 * MIB}-`), FILM.subarray(9 * MIB));
    expect(origin.requests.slice(1).map(({ range }) => range)).toEqual([undefined, `bytes=${9 * MIB}-`]);
  });

  it('is stored in slices without another request', async () => {
    await begin();
    await expectBody(open('0-'));
    await expect.poll(() => slices().length).toBe(13);
    expect(origin.requests).toHaveLength(1);
  });

  it.each([
    ['the store is full', { blobs: { budgetBytes: 1_000 } }],
    ['the client has no misses left', { options: { quotas: { ...EDGE_DEFAULTS.quotas, misses: 1 } } }],
  ])('completes if %s', async (_, setting) => {
    await begin(setting);
    spendLink();
    await expectBody(open());
  });

  it('completes after a purge', async () => {
    await begin();
    spendLink();
    const response = open('0-');
    await response.then(pause);
    for (const { key16 } of [...under.index.replicas.values()].flat()) under.index.purge(key16);
    await expectBody(response);
  });

  it('gives up its connection during a pause if too many do not', async () => {
    await begin({ options: FEW_CONNECTIONS });
    origin.put('/other', FILM);
    const responses = [open('0-'), open('0-', {}, '/other')];
    await Promise.all(responses).then(pause);
    await expect.poll(() => under.metrics.counts.get('limit_rejected_total origin.paused')).toBe(1);
    for (const response of responses) await expectBody(response);
  });

  async function beginWithRuledLifetime(paths: readonly string[]) {
    origin = new FileOrigin();
    for (const path of paths) origin.put(path, FILM);
    origin.fields = { 'cache-control': undefined };
    const url = await origin.listen();
    const site = siteOf('spotChecks = false\nlifetime = "1h"', url);
    under = await startEdge({ origin: url, site, deps: { clock }, options: FEW_CONNECTIONS });
  }

  it('keeps its connection if its link may expire', async () => {
    const paths = ['/1893456000/film', '/other?token=a'];
    await beginWithRuledLifetime(paths);
    const responses = paths.map((path) => open('0-', {}, path));
    await Promise.all(responses).then(pause);
    expect(origin.requests).toHaveLength(2);
    spendLink();
    for (const response of responses) await expectBody(response);
  });

  it.each([
    ['gives up its connection if the origin repeats it', undefined, 1],
    ['keeps its connection if it works only once', 410, undefined],
  ])('without a lifetime from the origin %s', async (_, status, rejected) => {
    await beginWithRuledLifetime(['/film', '/other']);
    origin.refuse = () => (status && origin.requests.length > 2 ? [status] : undefined);
    const responses = [open('0-'), open('0-', {}, '/other')];
    const last = `bytes=${FILM.length - 1}-${FILM.length - 1}`;
    await expect.poll(() => origin.requests.map(({ range }) => range)).toContain(last);
    await pause();
    await expect.poll(() => under.metrics.counts.get('limit_rejected_total origin.paused')).toBe(rejected);
    for (const response of responses) await expectBody(response);
  });
});

describe.runIf(hasLoopbackNetwork())('A download of a partly stored file', () => {
  it.each([429, 503])('is stored from an origin that refuses a second connection with %i', async (status) => {
    await begin();
    await storeStart();
    // The request that reads ahead overtakes the one for which the viewer waits.
    const overtaken = Promise.withResolvers<void>();
    origin.onRequest = () => (origin.requests.length === 1 ? overtaken.promise : overtaken.resolve());
    let admitted = origin.sent.length;
    origin.delayMs = 20;
    origin.refuse = () => {
      if (admitted > origin.sent.length) return [status];
      admitted += 1;
      return undefined;
    };
    await expectBody(open(`${5 * MIB}-`), FILM.subarray(5 * MIB));
    await expect.poll(() => slices().length).toBe(1 + 8);
  });

  it.each([undefined, '0-', '9-'])(
    'with the range %s completes from servers with their own ETags',
    async (range) => {
      await begin();
      await storeStart();
      origin.onRequest = () => void origin.put('/film', FILM, `"${1 + ((origin.requests.length - 1) % 3)}"`);
      await expectBody(open(range), FILM.subarray(range === '9-' ? 9 : 0));
    },
  );

  it('completes if the ETag changes for good, but not the bytes', async () => {
    await begin();
    await storeStart();
    origin.put('/film', FILM);
    await expectBody(open('0-'));
  });

  it.each([
    ['0-', HEAD_BYTES + 5],
    ['9-', 5 * MIB],
  ])('with the range %s is cut if the byte %i has changed', async (range, at) => {
    await begin();
    await storeStart();
    origin.put('/film', Buffer.from(FILM).fill(FILM[at]! ^ 1, at, at + 1));
    await expect(buffer((await open(range)).body)).rejects.toThrow();
  });

  it('gets the new version if it has no range', async () => {
    await begin();
    await storeStart();
    await expectBody(open(), origin.put('/film', FILM.subarray(1)));
  });

  it.each([
    [429, { 'retry-after': '2' }],
    [503, { 'retry-after': '2' }],
    [429, {}],
  ])('waits for a rate limit with %i and %o', async (status, headers) => {
    await begin();
    await storeStart();
    // All slices are refused, and so is the first request for the rest.
    const isRest = (range = '') => {
      const [first = 0, last = 0] = range.match(/\d+/g) ?? [];
      return Number(last) - Number(first) > MIB;
    };
    const rests = () => origin.requests.filter(({ range }) => isRest(range)).length;
    const before = rests();
    origin.refuse = ({ range }) => (isRest(range) && rests() === before + 2 ? undefined : [status, headers]);
    await expectBody(open('0-'));
    expect(rests()).toBe(before + 2);
  });

  it.each([400, 416, 500])('completes if ranges get %i', async (status) => {
    await begin();
    await storeStart();
    origin.refuse = ({ range }) => (range ? [status] : undefined);
    await expectBody(open('0-'));
  });

  it('is cut if the origin stays down', async () => {
    await begin();
    await storeStart();
    origin.refuse = () => [500];
    await expect(buffer((await open('0-')).body)).rejects.toThrow();
  });

  it('takes one request if its token may expire', async () => {
    await begin({}, '/film?token=a');
    await storeStart('/film?token=a');
    spendLink();
    await expectBody(open('5-', {}, '/film?token=a'), FILM.subarray(5));
  });
});

/** Starts with an empty store, and a peer that has the head of the file and perhaps its first slice. */
async function beginWithPeer(hasSlice: boolean): Promise<void> {
  const ofPeer: EdgeUnderTest['index']['replicas'] = new Map();
  await begin({
    fill: () => ({
      isHeld: (key16) => ofPeer.has(key16),
      async fill({ key16 }) {
        const [replica] = ofPeer.get(key16) ?? [];
        if (replica) under.index.replicas.set(key16, [replica]);
        return replica && arrived(replica);
      },
    }),
  });
  await storeStart();
  for (const [key16, replicas] of under.index.replicas)
    if (hasSlice || !replicas.some(({ key }) => sliceOf(key))) ofPeer.set(key16, replicas);
  under.index.replicas.clear();
}

it.runIf(hasLoopbackNetwork())(
  'A long range gets the new file if a peer has only the head of the old one',
  async () => {
    await beginWithPeer(false);
    const next = origin.put('/film', randomBytes(FILM.length));
    await expectBody(open(`100-${5 * MIB}`), next.subarray(100, 5 * MIB + 1));
  },
);

it.runIf(hasLoopbackNetwork())(
  'A PoP keeps no head for its peers once a slice has shown that the file is deleted',
  async () => {
    await begin();
    await storeStart();
    origin.refuse = () => [404];
    const { statusCode, body } = await open();
    await body.dump();
    expect(statusCode).toBe(404);
    await expect.poll(() => [...under.index.replicas.values()].flat().filter(fileOfHead)).toEqual([]);
  },
);

it.runIf(hasLoopbackNetwork())(
  'A download gets the new file if a peer has only the start of the old one',
  async () => {
    await beginWithPeer(true);
    under.demand.push(60_000);
    const next = origin.put('/film', randomBytes(FILM.length));
    await expectBody(open(), next);
  },
);
