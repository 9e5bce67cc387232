import { randomBytes } from 'node:crypto';
import type { ServerResponse } from 'node:http';
import { request } from 'undici';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { manifestOf } from '../../contract/storage/blobs/contract.ts';
import { begin, digest, end, get, held, origin, slowClient, under } from './fill-fixture.ts';

afterEach(end);

/** Resolves once this many further requests have started or joined a fill. Those with a session only `find` one. */
async function joined(requests: number, by: 'share' | 'find' = 'share'): Promise<void> {
  const joining = vi.spyOn(under.edge.fills, by).mockClear();
  await expect.poll(() => joining.mock.calls.length).toBeGreaterThanOrEqual(requests);
}

/** Lets the origin answer only once this many further requests wait in fills. */
function holdFor(requests: number): Promise<void> {
  const [{ handler }, all] = [origin, joined(requests)];
  origin.handler = (...args) => all.then(() => handler(...args));
  return all;
}

/** No request leaves the lock, however slow the machine is. */
const PATIENT = { options: { collapseTimeoutMs: 600_000 } };

describe('Request collapsing', () => {
  it('sends one origin request for concurrent misses', async () => {
    const body = randomBytes(3_000_000);
    const [begun, rest] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    await begin(async (_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length });
      response.write(body.subarray(0, 2_500_000), () => begun.resolve());
      await rest.promise;
      response.end(body.subarray(2_500_000));
    }, PATIENT);
    const early = Array.from({ length: 30 }, () => get('/a'));
    await holdFor(30);
    await begun.promise;
    const late = Array.from({ length: 10 }, () => get('/a'));
    const ranged = get('/a', { range: 'bytes=2000000-2000009' });
    await joined(11);
    rest.resolve();
    for (const answer of await Promise.all([...early, ...late])) {
      expect(answer.status).toBe(200);
      expect(digest(answer.bytes)).toBe(digest(body));
    }
    expect((await ranged).bytes.equals(body.subarray(2_000_000, 2_000_010))).toBe(true);
    expect(origin.seen).toHaveLength(1);
    await expect.poll(() => held('/a').length).toBe(1);
    expect(held('/a')[0]?.content).toBe(manifestOf(body).hash);
  });

  it('does not delay other clients for a slow reader', async () => {
    const body = randomBytes(12_000_000);
    await begin((_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length });
      response.end(body);
    });
    const slow = slowClient('/a');
    await expect.poll(() => origin.seen).toHaveLength(1);
    // The slow client reads only afterwards, so waiting for it would deadlock.
    const quick = await get('/a');
    expect(digest(quick.bytes)).toBe(digest(body));
    expect(origin.seen).toHaveLength(1);
    expect(digest(await slow.rest())).toBe(digest(body));
  });

  it('serves collapsed requests after the leader disconnects', async () => {
    const body = randomBytes(500_000);
    const left = Promise.withResolvers<void>();
    await begin(async (_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length, etag: '"1"' });
      response.write(body.subarray(0, 1000));
      await left.promise;
      response.end(body.subarray(1000));
    });
    const first = slowClient('/a');
    await expect.poll(() => origin.seen).toHaveLength(1);
    const second = await request(`${under.url}/a`);
    first.socket.destroy();
    // The edge notices the closed connection before it completes a later request.
    await get('/other', { 'cache-control': 'only-if-cached' });
    left.resolve();
    expect(digest(await second.body.bytes())).toBe(digest(body));
    await expect.poll(() => held('/a').length).toBe(1);
    expect(origin.seen).toHaveLength(1);
  });

  it.each([
    [{ cookie: 'session=1' }, 'stalls', { etag: '"1"' }],
    [{ cookie: 'session=1' }, 'is cut', { etag: '"1"' }],
    [{ range: 'bytes=100-' }, 'stalls', { etag: '"1"' }],
    [{ range: 'bytes=100-' }, 'is cut', { etag: '"1"' }],
  ])('completes a request with %j if the shared response %s', async (own, fault, validator) => {
    const page = randomBytes(200_000);
    let first: ServerResponse | undefined;
    await begin(
      ({ headers }, response) => {
        if (headers.cookie) return void response.writeHead(200, { 'cache-control': 'private' }).end('own');
        response.writeHead(200, {
          'cache-control': 'max-age=60',
          'content-length': page.length,
          ...validator,
        });
        if (first) return void response.end(page);
        first = response;
        response.write(page.subarray(0, 100_000));
      },
      { options: { collapseTimeoutMs: 300 } },
    );
    const guest = await request(`${under.url}/a`);
    guest.body.on('error', () => undefined).resume();
    const other = await request(`${under.url}/a`, { headers: own });
    if (fault === 'is cut') first?.destroy();
    expect(page.subarray('range' in own ? 100 : 0).equals(await other.body.bytes())).toBe(true);
    guest.body.destroy();
  });

  it.each([
    ['is cut', { 'content-type': 'text/html' }, {}],
    ['is cut', { 'content-length': 1_000 }, {}],
    ['is cut', { etag: 'W/"1"' }, { cookie: 'session=1' }],
    ['stalls', { 'content-type': 'application/json' }, {}],
    ['trickles', { 'content-type': 'text/html' }, {}],
    ['trickles', {}, { cookie: 'session=1' }],
  ])('gives waiters another rendering if a body %s, with %j and %j', async (fault, fields, own) => {
    const second = 'nonce 2'.padEnd(1_000);
    let first: ServerResponse | undefined;
    await begin(
      (_, response) => {
        response.writeHead(200, { 'cache-control': 'max-age=60', ...fields });
        if (first) response.end(second);
        else response.write('nonce 1');
        first ??= response;
      },
      { options: { collapseTimeoutMs: 150 } },
    );
    (await request(`${under.url}/a`)).body.on('error', () => undefined).resume();
    const others = Promise.all([own, own, own].map((headers) => get('/a', headers)));
    await joined(3, 'cookie' in own ? 'find' : 'share');
    if (fault === 'is cut') first?.destroy();
    const trickle = setInterval(() => fault === 'trickles' && first?.write('.'), 20);
    onTestFinished(() => clearInterval(trickle));
    for (const { bytes } of await others) expect(String(bytes)).toBe(second);
    first?.destroy();
  });

  it('gives each concurrent request its own variant', async () => {
    await begin((message, response) => {
      const language = String(message.headers['accept-language']);
      response.writeHead(200, { 'cache-control': 'max-age=60', vary: 'accept-language' });
      response.end(language);
    }, PATIENT);
    const languages = ['de', 'en', 'fr', 'de', 'en', 'fr'];
    const answers = Promise.all(languages.map((language) => get('/a', { 'accept-language': language })));
    await holdFor(languages.length);
    expect((await answers).map(({ bytes }) => bytes.toString())).toEqual(languages);
    expect(origin.seen.length).toBeLessThanOrEqual(4);
  });

  it('does not queue requests for an uncacheable resource', async () => {
    const all = Promise.withResolvers<void>();
    await begin(async (_message, response) => {
      // The origin responds only after all requests have arrived, so a queue would deadlock.
      if (origin.seen.length === 21) all.resolve();
      if (origin.seen.length > 1) await all.promise;
      response.writeHead(200, { 'cache-control': 'no-store' }).end(String(origin.seen.length));
    });
    await get('/a');
    await Promise.all(Array.from({ length: 20 }, () => get('/a')));
    expect(origin.seen).toHaveLength(21);
  });

  it('keeps collapsing after a request with no-store or Authorization', async () => {
    await begin((_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60' }).end('x');
    }, PATIENT);
    await get('/a', { 'cache-control': 'no-store' });
    await get('/a', { authorization: 'Basic x' });
    expect(held('/a')).toEqual([]);
    await Promise.all([holdFor(10), ...Array.from({ length: 10 }, () => get('/a'))]);
    expect(origin.seen).toHaveLength(3);
  });

  it('revalidates a stale response once for concurrent requests', async () => {
    await begin(
      (_message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=1', etag: '"a"', 'content-length': 1 })
          .end('x'),
      PATIENT,
    );
    await get('/a');
    await expect.poll(() => held('/a').length).toBe(1);
    under.demand.push(5000);
    origin.handler = (_message, response) =>
      void response.writeHead(304, { 'cache-control': 'max-age=60' }).end();
    const answers = Promise.all(Array.from({ length: 20 }, () => get('/a')));
    await holdFor(20);
    for (const { status, bytes } of await answers) expect([status, String(bytes)]).toEqual([200, 'x']);
    expect(origin.seen).toHaveLength(2);
  });
});

describe('Client timeout', () => {
  it('disconnects a client that reads too slowly', async () => {
    const body = randomBytes(20_000_000);
    await begin(
      (_message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=600', 'content-length': body.length })
          .end(body),
      { options: { clientTimeoutMs: 2_000 } },
    );
    for (let n = 0; n < 3; n++) expect((await get('/a')).bytes.length).toBe(body.length);
    const drip = slowClient('/a');
    const reading = setInterval(() => drip.socket.read(4_096), 100);
    await expect.poll(() => under.observations.length).toBe(4);
    clearInterval(reading);
    expect((await drip.rest()).length).toBeLessThan(body.length / 2);
    expect((await get('/a')).bytes.length).toBe(body.length);
  });
});

describe('Range requests during a fill', () => {
  it.each<[Record<string, string>, number]>([
    [{ range: 'bytes=0-' }, 1],
    [{}, 2],
  ])(
    'serves the end from the arriving body if the origin ignores ranges, after %j',
    async (first, requests) => {
      const body = randomBytes(12_000_000);
      const rest = Promise.withResolvers<void>();
      await begin(async (_message, response) => {
        response.writeHead(200, {
          'cache-control': 'max-age=60',
          'content-length': body.length,
          etag: '"a"',
        });
        response.write(body.subarray(0, 100_000));
        await rest.promise;
        response.end(body.subarray(100_000));
      }, PATIENT);
      const playing = await request(`${under.url}/a`, { headers: first });
      const tails = [];
      for (const _ of [1, 2]) {
        const joining = joined(1);
        tails.push(get('/a', { range: 'bytes=-1000' }));
        await joining;
        await expect.poll(() => origin.seen.length).toBeGreaterThanOrEqual(requests);
      }
      rest.resolve();
      await playing.body.arrayBuffer();
      for (const { status, bytes } of await Promise.all(tails))
        expect([status, digest(bytes)]).toEqual([206, digest(body.subarray(-1000))]);
      // Until a range has been tried, it is unknown whether the origin ignores it.
      if (first.range) expect(origin.seen).toHaveLength(1);
    },
  );

  it('fetches a range far ahead separately while the fill continues', async () => {
    const body = randomBytes(8_000_000);
    const served = Promise.withResolvers<void>();
    await begin(async (message, response) => {
      const asked = /bytes=(\d+)-(\d+)/.exec(message.headers.range ?? '');
      if (asked) {
        const part = body.subarray(Number(asked[1]), Number(asked[2]) + 1);
        const range = `bytes ${asked[1]}-${asked[2]}/${body.length}`;
        response
          .writeHead(206, {
            'cache-control': 'max-age=60',
            'content-range': range,
            'content-length': part.length,
          })
          .end(part);
        return;
      }
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length });
      response.write(body.subarray(0, 1000));
      await served.promise;
      response.end(body.subarray(1000));
    });
    // The first range of a resource starts no fill.
    await get('/a', { range: 'bytes=0-0' });
    origin.seen.length = 0;
    // The origin continues the complete body only after the range is served.
    const tail = await get('/a', { range: 'bytes=7999000-7999999' });
    served.resolve();
    expect([tail.status, tail.bytes.equals(body.subarray(7_999_000, 8_000_000))]).toEqual([206, true]);
    await expect.poll(() => held('/a').length).toBe(1);
    const again = await get('/a', { range: 'bytes=7999000-7999999' });
    expect([again.status, again.bytes.equals(body.subarray(7_999_000, 8_000_000))]).toEqual([206, true]);
    expect(origin.seen).toHaveLength(2);
  });
});
