import { randomBytes } from 'node:crypto';
import * as fc from 'fast-check';
import { request } from 'undici';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { PresageError } from '../../../protocol/core/errors.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import {
  HEAD_BYTES,
  type Slice,
  STORED_HEAD_BYTES,
  sliceKey,
  sliceOf,
} from '../../../protocol/core/slices.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import { elapse } from '../../support/real-time.ts';

const FILM = randomBytes(9 * MIB + 123);

let origin: FileOrigin;
let under: EdgeUnderTest;
async function begin(setting: Partial<EdgeSetting> = {}): Promise<void> {
  origin = new FileOrigin();
  origin.put('/film', FILM);
  under = await startEdge({ origin: await origin.listen(), ...setting });
}
afterEach(async () => {
  await under.close();
  origin.close();
});

/** Returns the response with the bytes that arrived, even if it was aborted. */
async function get(range?: string, more: Record<string, string> = {}, path = '/film') {
  const response = await request(under.url + path, {
    headers: { ...(range && { range: `bytes=${range}` }), ...more },
  });
  const { statusCode: status, headers } = response;
  const pieces: Buffer[] = [];
  const isCut = await response.body
    .forEach((piece) => void pieces.push(piece))
    .then(
      () => false,
      () => true,
    );
  return { status, headers, isCut, body: Buffer.concat(pieces), cache: String(headers['cache-status']) };
}

/** Checks the response to a range, and returns its Cache-Status. */
async function expectRange(start: number, end: number, file: Buffer = FILM, range = `${start}-${end - 1}`) {
  const { status, headers, body, cache } = await get(range);
  expect([status, headers['content-range']]).toEqual([206, `bytes ${start}-${end - 1}/${file.length}`]);
  expect(body.equals(file.subarray(start, end))).toBe(true);
  return cache;
}

const slices = () => [...under.index.replicas.values()].flat().filter(({ key }) => sliceOf(key));
const stored = (count: number) => expect.poll(() => slices().length).toBe(count);

function replicate(slice: Slice) {
  const { edge, site } = under;
  const key = sliceKey(slice);
  const name = { key, key16: key16Of(key, site.secret) };
  return edge.replication.copy(site, name, { source: 'plan', pace: async () => undefined });
}

describe('Sliced files', () => {
  it('slices the whole file with which the origin answers the range of an older version', async () => {
    await begin();
    const { status, body } = await get(`${4 * MIB}-`, { 'if-range': '"0"' });
    expect([status, body.equals(FILM)]).toEqual([200, true]);
    await stored(10);
    expect(await expectRange(5 * MIB, 6 * MIB)).toContain('hit');
    expect(origin.requests).toHaveLength(1);
  });

  it('fetches only the missing slices, with If-Range', async () => {
    await begin();
    await expectRange(8 * MIB + 5, FILM.length);
    await stored(2);
    expect(origin.requests.map((headers) => [headers.range, headers['if-range']])).toEqual([
      [`bytes=${8 * MIB + 5}-${FILM.length - 1}`, undefined],
      [`bytes=0-${HEAD_BYTES - 1}`, undefined],
      [`bytes=${8 * MIB}-${9 * MIB - 1}`, '"1"'],
    ]);
    expect(await expectRange(8 * MIB + 10, 8 * MIB + 20)).toContain('hit');
    expect(await expectRange(9 * MIB - 1, FILM.length, FILM, `${9 * MIB - 1}-`)).toContain('hit');
    expect(await expectRange(FILM.length - 500, FILM.length, FILM, '-500')).toContain('hit');
    const whole = await get();
    expect([whole.status, whole.headers['content-range'], whole.body.equals(FILM)]).toEqual([
      200,
      undefined,
      true,
    ]);
    expect(whole.cache).toContain('fwd=partial');
    expect(origin.repeatedBytes).toBe(MIB - 5);
  });

  it('serves the 256 ranges of a zchunk download from the store', async () => {
    await begin();
    await get();
    await stored(10);
    const asked = origin.requests.length;
    const starts = Array.from({ length: 256 }, (_, index) => 36_000 * index);
    const { status, cache, body } = await get(starts.map((start) => `${start}-${start + 99}`).join());
    expect([status, cache, origin.requests.length]).toEqual([206, expect.stringContaining('hit'), asked]);
    expect(starts.every((start) => body.includes(FILM.subarray(start, start + 100)))).toBe(true);
  });

  it.runIf(process.platform === 'linux')('fetches little for a player that stops reading', async () => {
    await begin();
    await expectRange(0, HEAD_BYTES);
    const { body } = await request(`${under.url}/film`, { headers: { range: 'bytes=0-' } });
    await expect.poll(() => slices().length).toBeGreaterThan(0);
    await elapse(300, 'silence');
    body.on('error', () => undefined).destroy();
    expect(origin.sentBytes).toBeLessThanOrEqual(5 * MIB);
  });

  it('cuts a download above storage.maxObject into slices, with one origin request for all clients', async () => {
    await begin({ options: { maxObjectBytes: 2 * MIB } });
    for (const { body, cache } of await Promise.all([get(), get()]))
      expect([body.equals(FILM), cache]).toEqual([true, expect.not.stringContaining('fwd-status=206')]);
    await stored(10);
    expect(origin.requests).toHaveLength(1);
  });

  it('gives a tiny last slice to a client that has overtaken the first one', async () => {
    await begin();
    const film = origin.put('/film', randomBytes(15 * MIB + 9));
    const first = await request(`${under.url}/film`);
    await expectRange(0, 15 * MIB, film);
    await expectRange(15 * MIB, film.length, film);
    expect(origin.requests).toHaveLength(1);
    await first.body.dump();
  });

  it('counts a range that is passed on as demand for the head, not for the whole file', async () => {
    await begin();
    expect((await get('5000000-5000009', { cookie: 'session=1' })).status).toBe(206);
    await expect.poll(() => under.observations.map(({ size }) => size)).toEqual([STORED_HEAD_BYTES]);
  });

  it('requests only the head for a replication that demand has caused', async () => {
    await begin();
    const { edge, index, site, observations } = under;
    await expectRange(0, 10);
    await expect.poll(() => index.replicas.size).toBe(1);
    await expect.poll(() => observations).toHaveLength(1);
    const { key, key16, size: bytes } = observations[0]!;
    index.replicas.clear();

    await edge.replication.copy(site, { key, key16 }, { source: 'plan', pace: async () => undefined, bytes });
    expect(await expectRange(0, 10)).toContain('hit');
    expect(origin.sentBytes).toBe(10 + 2 * HEAD_BYTES);
  });

  it.each([
    ['failing', {}],
    ['rate-limited', { retryAfterMs: 600_000 }],
  ])('serves a client that has joined the %s replication of a slice', async (_, data) => {
    await begin();
    await expectRange(0, MIB);
    await stored(1);
    const { edge } = under;
    const joined = Promise.withResolvers<void>();
    vi.spyOn(edge.core.context.deps.origin, 'fetch').mockImplementationOnce(async () => {
      await joined.promise;
      throw new PresageError('ORIGIN_UNREACHABLE', undefined, data);
    });
    const joins = vi.spyOn(edge.fills, 'join');
    const copy = replicate({ ...sliceOf(slices()[0]!.key)!, index: 1 });
    await expect.poll(() => joins.mock.calls).toHaveLength(1);
    const client = expectRange(5, MIB + 5);
    await expect.poll(() => joins.mock.calls).toHaveLength(2);
    joined.resolve();
    await expect(copy).rejects.toMatchObject({ code: 'ORIGIN_UNREACHABLE' });
    await client;
  });

  it('replicates no further slices of a version that the origin has replaced', async () => {
    await begin();
    await expectRange(0, MIB);
    await stored(1);
    const { file } = sliceOf(slices()[0]!.key)!;
    origin.put('/film', randomBytes(FILM.length), '"new"');
    await expect(replicate({ file, index: 1 })).rejects.toMatchObject({ code: 'ORIGIN_CHANGED' });

    const asked = origin.requests.length;
    for (const index of [1, 2]) expect(await replicate({ file, index })).toBeUndefined();
    expect(origin.requests).toHaveLength(asked);
    expect(await replicate({ file: { ...file, validator: '"new"' }, index: 1 })).toMatchObject({ size: MIB });
  });

  it('answers conditions, HEAD and unsatisfiable ranges from the head alone', async () => {
    await begin();
    await expectRange(0, 2);
    expect((await get(`${MIB}-`, { 'if-none-match': '"1"' })).status).toBe(304);
    expect((await get(`${MIB}-`, { 'if-match': '"2"' })).status).toBe(412);
    expect((await get(`${MIB}-`, { 'cache-control': 'only-if-cached' })).status).toBe(504);
    expect((await get(`${FILM.length}-`)).headers['content-range']).toBe(`bytes */${FILM.length}`);
    const head = await request(`${under.url}/film`, { method: 'HEAD' });
    expect([head.statusCode, Number(head.headers['content-length'])]).toEqual([200, FILM.length]);
    expect(origin.sentBytes).toBe(2 + HEAD_BYTES);
  });

  it('sends several ranges from stored and missing slices', async () => {
    await begin();
    await expectRange(MIB, MIB + 1);
    const starts = [2 * MIB - 50, HEAD_BYTES - 50];
    const { body, headers, isCut } = await get(starts.map((start) => `${start}-${start + 99}`).join());
    expect([isCut, headers['content-range']]).toEqual([false, undefined]);
    for (const start of starts) expect(body.includes(FILM.subarray(start, start + 100))).toBe(true);
  });

  it.each([
    ['an ETag', {}],
    ['no-cache', { 'cache-control': 'no-cache' }],
    ['Vary', { vary: 'accept-encoding, origin' }],
    ['chunked encoding', { 'content-length': undefined }],
    ['only Last-Modified', { etag: undefined, 'last-modified': new Date(0).toUTCString() }],
  ])('revalidates only the head of a file with %s', async (_, fields) => {
    await begin({ site: { rules: [{ name: 'all', lifetime: '0s' }] } });
    origin.fields = fields;
    await expectRange(MIB, MIB + 9);
    await stored(1);
    under.demand.push(3_601_000);
    await expectRange(MIB, MIB + 9);
    expect(origin.requests.slice(3).map(({ range }) => range)).toEqual([`bytes=0-${HEAD_BYTES - 1}`]);
  });

  it.each([
    ['a weak ETag', { etag: 'W/"1"' }],
    ['no validator', { etag: undefined }],
    ['private', { 'cache-control': 'private' }],
    ['a cookie', { 'set-cookie': 'a=b' }],
    ['Vary: Cookie', { vary: 'cookie' }],
  ])('forwards the first range of a file with %s', async (_, fields) => {
    await begin();
    origin.fields = fields;
    await expectRange(MIB, MIB + 9);
    expect([origin.sentBytes, under.index.replicas.size]).toEqual([9, 0]);
  });

  it.each([10, HEAD_BYTES, 100_000])(
    'stores a file of %i bytes in one piece at its second range',
    async (size) => {
      await begin();
      const file = origin.put('/film', FILM.subarray(0, size));
      await expectRange(0, 2, file);
      await expectRange(4, 9, file);
      await expect
        .poll(() => [...under.index.replicas.values()].flat())
        .toMatchObject([{ status: 200, size }]);
      expect(origin.sentBytes).toBe(2 + size);
    },
  );

  it('switches to a new version before the first byte, and aborts after it', async () => {
    await begin();
    await expectRange(0, 2);
    await expectRange(0, MIB, origin.put('/film', FILM.subarray(1)));
    await stored(1);
    const third = origin.put('/film', FILM.subarray(2));
    expect((await get('0-')).isCut).toBe(true);
    await expectRange(0, MIB + 1, third);
  });

  describe('for a client that joins ranges without If-Range', () => {
    const NEW = Buffer.from(FILM).reverse();
    async function change(type: string, isWhole = false): Promise<number> {
      await begin();
      origin.fields = { 'content-type': type };
      await (isWhole ? get() : get(`0-${2 * MIB - 1}`));
      await stored(isWhole ? 10 : 2);
      origin.put('/film', NEW);
      under.demand.push(12_000);
      return origin.requests.length;
    }

    it('gives HEAD the size that belongs to the ranges after it', async () => {
      await change('application/zip');
      origin.put('/film', NEW.subarray(5));
      const { headers } = await fetch(`${under.url}/film`, { method: 'HEAD' });
      expect(headers.get('content-length')).toBe(`${NEW.length - 5}`);
    });

    it.each(['application/zip', 'video/mp4'])(
      'gives all ranges of a partly stored %s from its new version',
      async (type) => {
        await change(type);
        await Promise.all([0, 1, 5].map((at) => expectRange(at * MIB, (at + 1) * MIB, NEW)));
      },
    );

    it('confirms an unchanged file once for all ranges of ten seconds', async () => {
      const asked = await change('application/zip');
      origin.put('/film', FILM, '"1"');
      await Promise.all([0, 1].map((at) => expectRange(at * MIB, (at + 1) * MIB)));
      await expectRange(9, 99);
      expect(origin.requests.slice(asked).map((headers) => headers['if-none-match'])).toEqual(['"1"']);
    });

    it.each([
      ['a wholly stored file', 'application/zip', true, {}],
      ['a video for a browser', 'video/mp4', false, { 'sec-fetch-dest': 'video' }],
      ['a video for a player', 'video/mp4', false, { 'user-agent': 'VLC/3.0.21 LibVLC/3.0.21' }],
      ['a range with If-Range', 'application/zip', false, { 'if-range': '"1"' }],
    ])('does not confirm %s', async (_, type, isWhole, headers) => {
      const asked = await change(type, isWhole);
      const { body } = await get(`${MIB}-${MIB + 99}`, headers);
      expect([body.equals(FILM.subarray(MIB, MIB + 100)), origin.requests.length]).toEqual([true, asked]);
    });

    it('serves the stored slices while the origin fails', async () => {
      await change('application/zip');
      origin.refuse = () => [503];
      await expectRange(0, MIB);
    });
  });

  it('completes a response if the origin stops supporting ranges', async () => {
    await begin();
    await expectRange(0, 2);
    origin.ignored.add('range');
    await expectRange(MIB - 1, 2 * MIB + 1);
  });

  it('serves ranges when the store is full', async () => {
    await begin({ blobs: { budgetBytes: 1_000 } });
    await expectRange(5, 3 * MIB);
    expect(origin.repeatedBytes).toBe(HEAD_BYTES - 5);
  });

  it('fetches a slice again if its blob is lost', async () => {
    await begin();
    await expectRange(MIB, MIB + 1);
    await stored(1);
    for (const { content } of slices()) await under.blobs.delete(content);
    await expectRange(5, 2 * MIB);
  });

  it('never mixes versions, for any ranges, evictions and changes at the origin', async () => {
    await begin();
    const size = 2 * MIB + 999;
    const versionOf = (number: number) => FILM.subarray(number, number + size);
    const edges = fc.tuple(
      fc.constantFrom(1, HEAD_BYTES, MIB, 2 * MIB, size - 2),
      fc.integer({ min: -1, max: 1 }),
    );
    const offset = fc.oneof(
      fc.nat(size - 1),
      edges.map(([at, by]) => at + by),
    );
    const step = fc.record({
      ranges: fc.array(fc.tuple(offset, offset), { minLength: 1, maxLength: 2 }),
      event: fc.constantFrom('none', 'expiry', 'eviction'),
    });
    const changes = fc.uniqueArray(fc.integer({ min: 1, max: 6 }), { maxLength: 2 });
    let files = 0;
    const property = fc.asyncProperty(
      fc.array(step, { minLength: 1, maxLength: 3 }),
      changes,
      fc.boolean(),
      async (steps, changedAt, hasIfRange) => {
        const path = `/${files++}`;
        let requests = 0;
        origin.put(path, versionOf(0), '"0"');
        origin.ignored[hasIfRange ? 'delete' : 'add']('if-range');
        origin.onRequest = () => {
          if (changedAt.includes(++requests)) origin.put(path, versionOf(requests), `"${requests}"`);
        };
        const check = async (ends: number[]) => {
          const [first, last] = [Math.min(...ends), Math.max(...ends)];
          const response = await get(`${first}-${last}`, {}, path).catch(() => undefined);
          if (!response || response.isCut) expect(changedAt).not.toEqual([]);
          if (!response) return;
          const { headers, body, isCut } = response;
          const version = versionOf(Number(String(headers.etag).slice(1, -1)));
          expect(headers['content-range']).toBe(`bytes ${first}-${last}/${size}`);
          expect(body.equals(version.subarray(first, isCut ? first + body.length : last + 1))).toBe(true);
        };
        for (const { ranges, event } of steps) {
          await Promise.all(ranges.map(check));
          if (event === 'expiry') under.demand.push(3_601_000);
          if (event === 'eviction')
            for (const { key16 } of slices().slice(-1)) await under.index.drop(key16, '');
        }
      },
    );
    await fc.assert(property, { numRuns: 25 });
  }, 300_000);
});
