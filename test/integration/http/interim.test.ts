import { afterEach, describe, expect, it } from 'vitest';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

const HELD_BACK = 'Expect: 100-continue\nTransfer-Encoding: chunked\n\n1\na\n0\n\n';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
afterEach(async () => {
  await under.close();
  await origin.close();
});

async function start(cacheControl: string, site = {}, threads = 0, trusted: string[] = []) {
  origin = await startOrigin((_message, response) => {
    response.writeProcessing();
    response.writeEarlyHints({
      link: '</style.css>; rel=preload; as=style',
      'referrer-policy': 'origin',
      'content-length': '0',
    });
    response.writeHead(200, { 'cache-control': cacheControl, etag: '"1"', 'content-length': 2 }).end('ok');
  });
  under = await startEdge({ origin: origin.url, site, threads, options: { trusted } });
}

const ask = (method = 'GET', rest = '\n') =>
  rawExchange(
    under.port,
    `${method} /a HTTP/1.1\nHost: 127.0.0.1\nConnection: close\n${rest}`.replaceAll('\n', '\r\n'),
    20_000,
  );
const statusesOf = (text: string) => text.match(/(?<=^HTTP\/1\.1 )\d+/gm)?.map(Number);

describe('Interim responses', () => {
  it('reach the client of a miss, and are not stored', async () => {
    await start('max-age=60');
    // Only a connection that stays open takes the fast path.
    const get = () => rawExchange(under.port, 'GET /a HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n', 150);
    const first = await get();
    expect(statusesOf(first)).toEqual([102, 103, 200]);
    expect(first).toContain('referrer-policy: origin');
    expect(first).not.toContain('content-length: 0');
    expect(first.slice(first.indexOf('HTTP/1.1 200'))).not.toContain('referrer-policy');
    expect(statusesOf(await get())).toEqual([200]);
  });

  describe.each([0, 1])('with %i threads', (threads) => {
    it.each([
      ['a private page', {}, 'GET', '\n'],
      ["a browser's revalidation", {}, 'GET', 'If-None-Match: "0"\n\n'],
      ['HEAD', {}, 'HEAD', '\n'],
      ['a form', {}, 'POST', 'Content-Length: 3\n\na=1'],
      ['an upgrade that the origin declines', {}, 'GET', 'Connection: upgrade\nUpgrade: websocket\n\n'],
      ['a page that a rule passes on', { rules: [{ name: 'all', bypass: true }] }, 'GET', '\n'],
    ])('come with each response to %s', async (_, site, method, rest) => {
      await start('private', site, threads);
      for (let round = 0; round < 3; round++)
        expect(statusesOf(await ask(method, rest))).toEqual([102, 103, 200]);
    });

    it('do not go to a front, except for the 100 that it waits for', async () => {
      await start('private', {}, threads, ['127.0.0.1/32']);
      for (let round = 0; round < 3; round++) expect(statusesOf(await ask())).toEqual([200]);
      expect(statusesOf(await ask('POST', HELD_BACK))).toEqual([100, 200]);
    });
  });

  it('follow the one 100 that asks for a body', async () => {
    await start('private');
    expect(statusesOf(await ask('POST', HELD_BACK))).toEqual([100, 102, 103, 200]);
  });

  it.each([
    [100, 200],
    [10_000, 502],
  ])('are limited: after %i, the response has the status %i', async (count, status) => {
    await start('private');
    origin.handler = (_message, response) => {
      for (let sent = 0; sent < count; sent++) response.writeProcessing();
      response.end('ok');
    };
    const statuses = statusesOf(await ask());
    expect([statuses?.[99], statuses?.at(-1)]).toEqual([102, status]);
  });

  it('of a question about access stay with the PoP', async () => {
    await start('max-age=60', { rules: [{ name: 'all', authorize: 'origin' }] });
    expect(statusesOf(await ask('GET', 'Authorization: Bearer a\n\n'))).toEqual([102, 103, 200]);
    expect(origin.seen.map(({ method }) => method)).toEqual(['HEAD', 'GET']);
  });
});
