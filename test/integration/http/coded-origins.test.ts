import { randomBytes } from 'node:crypto';
import { brotliDecompressSync, gunzipSync, gzipSync } from 'node:zlib';
import { request } from 'undici';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { type EdgeSetting, startEdge } from '../../support/edge-under-test.ts';
import { startOrigin } from './origin.ts';

const PAGE = Buffer.from(Array.from({ length: 3_000 }, (_, n) => `<p>line ${n % 997}</p>`).join(''));
const BROWSER = { 'accept-encoding': 'gzip, deflate, br, zstd' };
const COMPRESS = { site: { rules: [{ name: 'site', compress: true }] } };
const DECODERS = { br: brotliDecompressSync, gzip: gunzipSync };

/** Like nginx, the origin compresses only without Via, weakens the ETag, and states no Vary. */
async function start(
  {
    body = PAGE,
    coding = 'gzip',
    coded = gzipSync(body, { level: 1 }),
    fields = {},
    label = coding,
  }: { body?: Buffer; coding?: string; coded?: Buffer; fields?: object; label?: string | string[] } = {},
  setting: Partial<EdgeSetting> = {},
) {
  const origin = await startOrigin(({ headers }, response) => {
    const head = { 'content-type': 'text/html', 'cache-control': 'max-age=100', etag: '"a"', ...fields };
    if (headers['if-none-match']?.endsWith('"a"')) response.writeHead(304, head).end();
    else if (!headers.via && headers['accept-encoding']?.includes(coding))
      response.writeHead(200, { ...head, etag: 'W/"a"', 'Content-Encoding': label }).end(coded);
    else if (headers.range === 'bytes=10-19')
      response
        .writeHead(206, { ...head, 'content-range': `bytes 10-19/${body.length}` })
        .end(body.subarray(10, 20));
    else response.writeHead(200, { ...head, 'content-length': body.length }).end(body);
  });
  const under = await startEdge({ origin: origin.url, ...setting });
  onTestFinished(async () => {
    await under.close();
    await origin.close();
  });
  const get = async (headers: Record<string, string> = {}, path = '/index.html') => {
    const answer = await request(under.url + path, { headers });
    const bytes = Buffer.from(await answer.body.arrayBuffer());
    await under.edge.fills.written();
    const coding = answer.headers['content-encoding'] as keyof typeof DECODERS | undefined;
    const plain = [coding ?? []].flat().reduce((coded, name) => DECODERS[name](coded), bytes);
    const {
      statusCode: status,
      headers: { etag },
    } = answer;
    return {
      status,
      etag,
      coding,
      size: bytes.length,
      isWhole: plain.equals(body),
      start: String(plain.subarray(0, 10)),
    };
  };
  return {
    origin,
    under,
    get,
    coded,
    offers: () => origin.seen.map(({ headers }) => headers['accept-encoding']),
  };
}

describe('An origin that compresses', () => {
  it.each([0, 1])(
    'sends a client without codings its own bytes and strong validator, with %i threads',
    async (threads) => {
      const { get, offers } = await start({}, { threads, ...COMPRESS });
      const plain = { coding: undefined, isWhole: true, etag: '"a"' };
      expect(await get(BROWSER)).toMatchObject({ coding: 'gzip' });
      for (let round = 0; round < 4; round++) {
        for (const accepted of ['identity', '*', 'gzip;q=0', 'deflate'])
          expect(await get({ 'accept-encoding': accepted })).toMatchObject(plain);
        for (const accepted of ['gzip', 'br, gzip'])
          expect(await get({ 'accept-encoding': accepted })).toMatchObject({
            coding: expect.any(String),
            isWhole: true,
          });
      }
      expect(await get({ 'if-none-match': 'W/"a"' })).toMatchObject({ status: 304 });
      expect(offers()).toEqual(['br, gzip', 'identity']);
    },
  );

  it('revalidates the compressed page only for a client that accepts it', async () => {
    const { get, under, origin } = await start();
    await get(BROWSER);
    under.demand.push(200_000);
    expect([await get(), await get(BROWSER)]).toMatchObject([
      { coding: undefined, isWhole: true },
      { coding: 'gzip' },
    ]);
    expect(origin.seen.map(({ headers }) => headers['if-none-match'])).toEqual([
      undefined,
      undefined,
      'W/"a"',
    ]);
  });

  it('gives ranges of its own bytes, which then do not hide the compressed page', async () => {
    const { get } = await start();
    await get(BROWSER);
    for (let round = 0; round < 3; round++)
      expect(await get({ range: 'bytes=10-19' })).toMatchObject({
        status: 206,
        etag: '"a"',
        start: String(PAGE.subarray(10, 20)),
      });
    expect(await get({ ...BROWSER, range: 'bytes=10-19' })).toMatchObject({
      status: 200,
      coding: 'gzip',
      isWhole: true,
    });
  });

  it('is asked for a private page as its client asks', async () => {
    const { get, offers } = await start({ fields: { 'cache-control': 'private' } }, COMPRESS);
    for (let round = 0; round < 2; round++)
      expect(await get()).toMatchObject({ coding: undefined, isWhole: true });
    expect(await get({ ...BROWSER, cookie: 'session=1' })).toMatchObject({ coding: 'gzip', isWhole: true });
    expect(offers()).toEqual([undefined, undefined, 'br, gzip']);
  });

  it('gets the offer of the client for a stored page that has become private', async () => {
    const fields = { 'cache-control': 'max-age=100' };
    const { get, under, offers } = await start({ fields });
    await get(BROWSER);
    under.demand.push(200_000);
    fields['cache-control'] = 'private';
    expect(await get()).toMatchObject({ coding: undefined, isWhole: true });
    expect(offers().slice(1)).not.toContain('br, gzip');
  });

  it.each([
    ['/feed', 'text/html'],
    ['/app.js', 'text/javascript'],
  ])('sends browsers %s compressed, although curl came first', async (path, type) => {
    const { get, offers } = await start({ fields: { 'content-type': type } });
    for (const headers of [{}, BROWSER, {}, BROWSER])
      expect(await get(headers, path)).toMatchObject({
        coding: headers === BROWSER ? 'gzip' : undefined,
        isWhole: true,
      });
    expect(offers()).toEqual([undefined, 'br, gzip']);
  });

  it.each(['max-age=100', 'private'])(
    'may compress twice, or name gzip otherwise, with %s',
    async (control) => {
      const fields = { 'cache-control': control };
      const twice = await start(
        { fields, coded: gzipSync(gzipSync(PAGE)), label: ['gzip', 'gzip'] },
        COMPRESS,
      );
      for (const headers of [{}, BROWSER, BROWSER, {}]) expect((await twice.get(headers)).isWhole).toBe(true);
      const old = await start({ fields, label: 'x-gzip' });
      expect(await old.get()).toMatchObject({ coding: undefined, isWhole: true });
    },
  );

  it.each([
    ['expands beyond 8 MiB', 'gzip', () => gzipSync(Buffer.alloc(9 << 20))],
    ['is cut', 'gzip', () => gzipSync(PAGE).subarray(0, -100)],
    ['goes on after its end', 'gzip', () => Buffer.concat([gzipSync(PAGE), Buffer.from('<!-- 0.1 s -->')])],
  ])('keeps its coding under `compress` if the body %s', async (_, coding, make) => {
    const coded = make();
    const { under } = await start({ coding, coded }, COMPRESS);
    const read = async () =>
      Buffer.from(await (await request(`${under.url}/a`, { headers: BROWSER })).body.bytes());
    await read();
    await expect.poll(() => under.metrics.counts.get('edge_compressed_total br stored')).toBe(1);
    expect((await read()).equals(coded)).toBe(true);
  });

  it('gets Via only from a rule, or with a request that is passed on', async () => {
    const rules = [{ name: 'via', path: ['/via'], requestHeaders: { Via: '1.1 cdn' } }];
    const { get, origin } = await start({}, { site: { rules } });
    await get({ via: '1.1 office' });
    await get({ via: '1.1 office', cookie: 'session=1' }, '/me');
    await get({}, '/via');
    expect(origin.seen.map(({ headers }) => headers.via)).toEqual([undefined, '1.1 office', '1.1 cdn']);
    const own = String(origin.seen[0]?.headers['cdn-loop']);
    expect(await get({ 'cdn-loop': `other, ${own}` })).toMatchObject({ status: 508 });
    expect(await get({ 'cdn-loop': `${own}1` })).toMatchObject({ status: 200 });
  });
});

describe('The form for browsers', () => {
  it('is not made for plain text that only one client has requested', async () => {
    const { get, under } = await start({ coding: 'none' }, COMPRESS);
    const prepare = vi.spyOn(under.edge.core.encodings, 'prepare');
    expect(await get(BROWSER)).toMatchObject({ coding: 'br', isWhole: true });
    await expect.poll(() => under.index.replicas.size).toBe(1);
    await under.edge.fills.written();
    expect(prepare.mock.calls.filter(([{ stored }]) => stored)).toEqual([]);
    expect(await get(BROWSER)).toMatchObject({ coding: 'br', isWhole: true });
    await expect.poll(() => under.metrics.counts.get('edge_compressed_total br stored')).toBe(1);
  });

  it('is made when a file arrives with gzip', async () => {
    const { get, under, coded } = await start({ coding: 'gzip' }, COMPRESS);
    await get(BROWSER);
    await expect
      .poll(() => under.metrics.counts.get('edge_compressed_total br stored'), { interval: 5 })
      .toBe(1);
    const hit = await get(BROWSER);
    expect(hit).toMatchObject({ coding: 'br', isWhole: true });
    expect(hit.size).toBeLessThan(coded.length);
  });

  it('is not sent if it is no smaller', async () => {
    const { get } = await start({ body: randomBytes(5_000), coding: 'none' }, COMPRESS);
    await expect.poll(() => get(BROWSER), { interval: 5 }).toMatchObject({ coding: undefined, size: 5_000 });
  });
});
