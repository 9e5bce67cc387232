import { once } from 'node:events';
import { brotliDecompressSync, createGunzip, gunzipSync, gzipSync, zstdDecompressSync } from 'node:zlib';
import { request } from 'undici';
import { describe, expect, it, onTestFinished } from 'vitest';
import { type EdgeSetting, startEdge } from '../../support/edge-under-test.ts';
import { SetMemory } from '../../support/memory.ts';
import { onLinux } from '../../support/system.ts';
import { type Handler, startOrigin } from './origin.ts';

const page = (bytes: number, word = 'one') =>
  Array.from({ length: bytes / 8 }, (_, n) => `<p>${word} ${n % 997}</p>`)
    .join('')
    .slice(0, bytes);
const PAGE = page(20_000);
const STORED = {
  'content-type': 'text/html',
  'cache-control': 'max-age=100',
  etag: '"a"',
  'accept-ranges': 'bytes',
};
const DECODERS = { br: brotliDecompressSync, zstd: zstdDecompressSync, gzip: gunzipSync };
const GZIP = { 'accept-encoding': 'gzip' };

const giving =
  (fields: Record<string, string> = {}, body = PAGE): Handler =>
  (_, response) =>
    void response.writeHead(200, { ...STORED, 'content-length': body.length, ...fields }).end(body);

async function start(handler = giving(), setting: Partial<EdgeSetting> = {}) {
  const origin = await startOrigin(handler);
  const under = await startEdge({
    origin: origin.url,
    site: { rules: [{ name: 'site', compress: true }] },
    ...setting,
  });
  onTestFinished(async () => {
    await under.close();
    await origin.close();
  });
  const get = async (headers: Record<string, string> = {}, method = 'GET', path = '/') => {
    const answer = await request(under.url + path, { headers, method });
    const bytes = Buffer.from(await answer.body.arrayBuffer());
    const coding = answer.headers['content-encoding'] as keyof typeof DECODERS | undefined;
    const text = String(coding && bytes.length > 0 ? DECODERS[coding](bytes) : bytes);
    return { status: answer.statusCode, fields: answer.headers, coding, size: bytes.length, text };
  };
  const store = async () => {
    await get();
    await expect.poll(() => under.index.replicas.size, { interval: 5 }).toBe(1);
  };
  const count = (coding: string, body: string) =>
    under.metrics.counts.get(`edge_compressed_total ${coding} ${body}`);
  return { origin, under, get, store, count };
}

describe('Compression', () => {
  it.each([0, 1])('keeps the gzip of an archive, with %i threads', async (threads) => {
    const { get } = await start(
      ({ url }, response) => {
        if (url === '/export') response.setHeader('content-disposition', 'attachment; filename="a.csv.gz"');
        response.writeHead(200, { ...STORED, 'content-encoding': 'gzip' }).end(gzipSync(PAGE));
      },
      { threads },
    );
    const codingOf = async (path: string) =>
      (await get({ 'accept-encoding': 'gzip, br' }, 'GET', path)).coding;
    for (let round = 0; round < 3; round++) {
      for (const path of ['/a.csv.gz', '/A.TGZ?v=1', '/a.svgz', '/export'])
        expect(await codingOf(path), path).toBe('gzip');
      await expect.poll(() => codingOf(`/${round}.csv`)).toBe('br');
    }
  });

  it.each(['br', 'zstd', 'gzip'])(
    'encodes a miss, and then the stored body once, with %s',
    async (coding) => {
      const { under, get, origin, count } = await start();
      const miss = await get({ 'accept-encoding': coding });
      await expect.poll(() => under.index.replicas.size, { interval: 5 }).toBe(1);
      const crowd = await Promise.all(Array.from({ length: 8 }, () => get({ 'accept-encoding': coding })));
      const hit = await get({ 'accept-encoding': coding });
      for (const answer of [miss, ...crowd, hit]) {
        expect(answer).toMatchObject({
          coding,
          text: PAGE,
          fields: { vary: 'Accept-Encoding', etag: expect.stringMatching(/^"a-presage-\w+"$/) },
        });
        expect(answer.fields['accept-ranges']).toBeUndefined();
        expect(answer.size).toBeLessThan(PAGE.length / 4);
      }
      expect(hit.fields['content-length']).toBe(String(hit.size));
      expect([origin.seen.length, count(coding, 'arriving'), count(coding, 'stored')]).toEqual([1, 1, 1]);
      expect(under.observations.map(({ size }) => size)).toEqual(Array(10).fill(PAGE.length));
      expect(await get()).toMatchObject({
        coding: undefined,
        text: PAGE,
        fields: { vary: 'Accept-Encoding', etag: '"a"' },
      });
    },
  );

  it.each<[Record<string, string>, string | undefined]>([
    [{ 'accept-encoding': 'gzip, deflate, br, zstd' }, 'br'],
    [{ 'accept-encoding': 'GZIP, zstd' }, 'zstd'],
    [{ 'accept-encoding': 'br;q=0.5, gzip' }, 'gzip'],
    [{ 'accept-encoding': 'br;q=0' }, undefined],
    [{ 'accept-encoding': 'identity, gzip;q=0.5' }, undefined],
    [{ 'accept-encoding': '*' }, undefined],
    [{ ...GZIP, 'cache-control': 'no-transform' }, undefined],
    [{ ...GZIP, 'if-match': '"a"' }, undefined],
  ])('answers %o with %s', async (headers, coding) => {
    const { get, store } = await start();
    await store();
    expect(await get(headers)).toMatchObject({ status: 200, coding, text: PAGE });
  });

  it.each<[string, Record<string, string>, Record<string, string>?, string?]>([
    ['an image', { 'content-type': 'image/png' }],
    ['no-transform', { 'cache-control': 'max-age=100, no-transform' }],
    ['a digest', { 'repr-digest': 'sha-256=:YQ==:' }],
    ['a private page', { 'cache-control': 'private, max-age=100' }],
    ['a page for an API key', {}, { 'x-api-key': 'secret' }],
    ['a page for a session', { vary: 'Cookie' }, { cookie: 'id=1' }],
    ['a short text', {}, {}, 'short'],
  ])('leaves %s alone', async (_, fields, headers = {}, body = PAGE) => {
    const { get } = await start(giving(fields, body));
    for (let n = 0; n < 3; n++)
      expect(await get({ ...GZIP, ...headers })).toMatchObject({ coding: undefined, text: body });
  });

  it('is off by default', async () => {
    const { get } = await start(giving(), { site: {} });
    const { coding, fields } = await get(GZIP);
    expect([coding, fields.vary]).toEqual([undefined, undefined]);
  });

  it('answers ranges, conditions and HEAD without encoding', async () => {
    const { get, store, count } = await start();
    await store();
    expect(await get({ ...GZIP, range: 'bytes=3-5' })).toMatchObject({
      status: 206,
      coding: undefined,
      text: 'one',
    });
    expect(await get({ ...GZIP, range: 'bytes=3-5', 'if-range': '"a-presage-gzip"' })).toMatchObject({
      status: 200,
      text: PAGE,
    });
    const unchanged = { ...GZIP, 'if-match': '"a-presage-gzip"' };
    expect([(await get(unchanged)).status, (await get({ ...unchanged, range: 'bytes=3-5' })).status]).toEqual(
      [200, 412],
    );
    expect(await get({ ...GZIP, 'if-none-match': '"a-presage-gzip"' })).toMatchObject({
      status: 304,
      fields: { etag: '"a-presage-gzip"', vary: 'Accept-Encoding' },
    });
    expect(await get(GZIP, 'HEAD')).toMatchObject({ status: 200, coding: 'gzip', size: 0 });
    expect(count('gzip', 'stored')).toBeUndefined();
  });

  it('sends the start of a page before its end has arrived, and reports a cut', async () => {
    const rest = Promise.withResolvers<void>();
    const { under } = await start(async (_, response) => {
      response.writeHead(200, STORED).write('<html>');
      await rest.promise;
      response.destroy();
    });
    const { body } = await request(under.url, { headers: GZIP });
    const cut = once(body, 'error');
    expect(String(await once(body.pipe(createGunzip()), 'data'))).toBe('<html>');
    rest.resolve();
    await cut;
  });

  it.runIf(onLinux('SO_REUSEPORT'))('follows a purge, also in a thread', async () => {
    const large = page(600_000);
    const { under, get, store, origin } = await start(giving({}, large), { threads: 1 });
    await store();
    const ownHits = async () => (await under.edge.listeners.threads?.())?.[0]?.hits ?? 0;
    for (const coding of ['br', 'gzip']) {
      const before = await ownHits();
      await expect
        .poll(
          async () => {
            const answer = await get({ 'accept-encoding': coding });
            return answer.coding === coding && answer.text === large && (await ownHits()) > before;
          },
          { interval: 20 },
        )
        .toBe(true);
    }
    expect((await get()).text === large).toBe(true);
    origin.handler = giving({ etag: '"b"' }, page(20_000, 'two'));
    for (const key16 of under.index.replicas.keys()) under.index.purge(key16);
    for (let n = 0; n < 4; n++)
      expect(await get(GZIP)).toMatchObject({ coding: 'gzip', text: page(20_000, 'two') });
  });

  it('fetches a body again that is lost before it is encoded', async () => {
    const large = page(200_000);
    const { under, get, store, origin } = await start(giving({}, large), { blobs: { memoryBytes: 0 } });
    await store();
    for (const [{ content } = { content: undefined }] of under.index.replicas.values())
      if (content) await under.blobs.delete(content);
    expect((await get(GZIP)).text === large).toBe(true);
    expect(origin.seen).toHaveLength(2);
  });

  it('sends the original while memory is short', async () => {
    const memory = new SetMemory();
    memory.measure('short');
    const { get, store } = await start(giving(), { deps: { memory } });
    await store();
    expect(await get(GZIP)).toMatchObject({
      coding: undefined,
      text: PAGE,
      fields: { vary: 'Accept-Encoding' },
    });
    memory.measure('ample');
    expect(await get(GZIP)).toMatchObject({ coding: 'gzip', text: PAGE });
  });
});
