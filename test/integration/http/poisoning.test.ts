import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

const MARK = 'evil';
const LIMIT = 8_000;

let origin: OriginUnderTest;
let under: EdgeUnderTest;
/** Starts an origin that echoes each request in a cacheable response. */
beforeEach(async () => {
  origin = await startOrigin((message, response, seen) => {
    const { 'user-agent': _, ...headers } = message.headers;
    const length = message.rawHeaders.join('').length;
    const status = length > LIMIT ? 400 : message.method === 'GET' || message.method === 'HEAD' ? 200 : 405;
    response
      .writeHead(status, status === 200 ? { 'cache-control': 'max-age=60' } : {})
      .end(JSON.stringify([message.method, message.url, headers, seen.body]));
  });
  under = await startEdge({
    origin: origin.url,
    site: {
      hosts: ['www.example'],
      normalise: { dropParameters: ['utm_*'], sortParameters: false, ignoreQuery: false },
    },
  });
});
afterEach(async () => {
  await under.close();
  await origin.close();
});
const send = (request: string, ...fields: string[]) =>
  rawExchange(under.port, `${[`${request} HTTP/1.1`, ...fields, 'Connection: close'].join('\r\n')}\r\n\r\n`);
const victim = (path = '/page') => send(`GET ${path}`, 'Host: www.example');

describe('Cache poisoning', () => {
  it.each([
    ['a forwarded host', ['X-Forwarded-Host: evil.example']],
    ['a forwarded scheme', ['X-Forwarded-Scheme: evil', 'X-Forwarded-Proto: evil', 'X-Forwarded-Port: evil']],
    ['another host', ['X-Host: evil.example', 'X-HTTP-Host-Override: evil.example', 'Forwarded: host=evil']],
    ['another path', ['X-Original-URL: /evil', 'X-Rewrite-URL: /evil']],
    ['another method', ['X-HTTP-Method-Override: EVIL', 'X-Method-Override: evil', 'X-HTTP-Method: EVIL']],
    ['another scheme', ['X-Forwarded-SSL: evil', 'X-URL-Scheme: evil', 'Front-End-Https: evil']],
    ['a forwarded path', ['X-Forwarded-Path: evil', 'X-Forwarded-URI: evil', 'X-Original-URI: evil']],
    ['names with an underscore', ['X_Forwarded_Host: evil', 'X-Forwarded_Host: evil', 'X_HTTP_Method: evil']],
    ['fields that Connection names', ['Connection: X-Evil, keep-alive', 'X-Evil: evil']],
    ['hop-by-hop fields', ['TE: evil', 'Proxy-Authorization: evil', 'Keep-Alive: evil']],
    ['a range', ['Range: bytes=0-1']],
    ['a condition', ['If-None-Match: "evil"', 'If-Modified-Since: Mon, 23 Nov 2099 00:00:00 GMT']],
    ['an odd coding', ['Accept-Encoding: evil']],
  ])('prevents poisoning through %s', async (_, fields) => {
    await send('GET /page', 'Host: www.example', ...fields);
    const answer = await victim();
    expect(answer).toContain('HTTP/1.1 200 OK');
    expect(answer).toContain('/page');
    expect(answer.toLowerCase()).not.toContain(MARK);
    expect(JSON.stringify(origin.seen).toLowerCase()).not.toContain(MARK);
  });

  it('prevents poisoning through the body of a GET', async () => {
    const body = 'callback=evil';
    const asked = `GET /page HTTP/1.1\r\nHost: www.example\r\nContent-Length: ${body.length}\r\nConnection: close\r\n\r\n${body}`;
    expect(await rawExchange(under.port, asked)).toContain('200 OK');
    expect(await victim()).not.toContain(MARK);
  });

  it('fetches only once for the headers of a browser', async () => {
    const fields = ['Accept: */*', 'Referer: http://a/', 'Sec-Fetch-Mode: cors', 'Priority: u=1'];
    await send('GET /page', 'Host: www.example', ...fields);
    expect(await victim()).toContain('; hit');
    expect(origin.seen).toHaveLength(1);
  });

  it.each(['X-Theme', 'Base-URL', 'CF-Visitor', 'Theme', 'Accept-Version', 'Any_Name'])(
    'prevents poisoning through %s, which no list names',
    async (name) => {
      // The second value makes the edge consider a common variant.
      for (const value of ['evil', 'evil2'])
        expect(await send('GET /page', 'Host: www.example', `${name}: ${value}`)).toContain(value);
      expect(await victim()).not.toContain(MARK);
      const answer = await victim();
      expect(answer).toContain('; hit');
      expect(answer).not.toContain(MARK);
    },
  );

  it.each(['Cookie', 'Referer', 'Via'])('prevents poisoning through markup in %s', async (name) => {
    await send('GET /page', 'Host: www.example', `${name}: <script>evil`);
    expect(await victim()).not.toContain(MARK);
  });

  it.each(['!cookie', '!*'])(
    'prevents poisoning through any cookie with the exception %s',
    async (exception) => {
      await under.close();
      under = await startEdge({ origin: origin.url, options: { harmlessHeaders: [exception] } });
      await send('GET /page', 'Host: www.example', 'Cookie: evil');
      expect(await victim()).not.toContain(MARK);
    },
  );

  it('makes Origin part of the key if the response repeats it without Vary', async () => {
    origin.handler = ({ headers }, response) =>
      void response
        .writeHead(200, { 'cache-control': 'max-age=60', 'access-control-allow-origin': headers.origin })
        .end();
    for (const site of ['https://evil.example', 'https://app.example', 'https://app.example'])
      expect(await send('GET /page', 'Host: www.example', `Origin: ${site}`)).toContain(site);
    expect(origin.seen).toHaveLength(2);
  });

  it('prevents poisoning through unknown headers in a revalidation', async () => {
    origin.handler = ({ headers }, response) =>
      void response
        .writeHead(headers['if-none-match'] ? 304 : 200, {
          'cache-control': 'max-age=60',
          etag: '"1"',
          link: headers['x-theme'] ?? '',
        })
        .end();
    await victim();
    await send('GET /page', 'Host: www.example', 'Cache-Control: no-cache', 'X-Theme: evil');
    const answer = await victim();
    expect(answer).toContain('; hit');
    expect(answer).not.toContain(MARK);
  });

  it.each([
    ['Vary names it', { 'cache-control': 'max-age=60', vary: 'x-theme' }],
    ['the response is private', { 'cache-control': 'private' }],
    ['the response has only a validator', { etag: '"1"' }],
  ])('lets an unknown header take effect if %s', async (_, fields) => {
    origin.handler = ({ headers }, response) => void response.writeHead(200, fields).end(headers['x-theme']);
    expect(await send('GET /page', 'Host: www.example', 'X-Theme: dark')).toContain('dark');
    expect(await victim()).not.toContain('dark');
    expect(origin.seen).toHaveLength(2);
  });

  it('does not store a response under a header that Connection kept from the origin', async () => {
    origin.handler = ({ headers }, response) =>
      void response.writeHead(200, { 'cache-control': 'max-age=60', vary: 'origin' }).end(headers.origin);
    await send('GET /page', 'Host: www.example', 'Origin: https://app.example', 'Connection: origin');
    expect(await send('GET /page', 'Host: www.example', 'Origin: https://app.example')).toContain(
      'app.example',
    );
  });

  it('prevents poisoning through the body of a HEAD', async () => {
    await rawExchange(
      under.port,
      'HEAD /page HTTP/1.1\r\nHost: www.example\r\nContent-Length: 4\r\nConnection: close\r\n\r\nevil',
    );
    expect(await victim()).toContain('fwd=uri-miss');
  });

  it('rejects a transfer coding that the origin would not learn of', async () => {
    const asked =
      'POST /page HTTP/1.1\r\nHost: www.example\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n';
    expect(await rawExchange(under.port, asked)).toContain('HTTP/1.1 501');
  });

  it('does not cache a 400 that oversized headers provoked', async () => {
    const refused = await send('GET /page', 'Host: www.example', `X-Large: ${'x'.repeat(LIMIT)}`);
    expect(refused).toContain('HTTP/1.1 400');
    expect(await victim()).toContain('HTTP/1.1 200 OK');
  });

  it('prevents poisoning through parameters hidden in dropped ones', async () => {
    // The first request goes as it came, and the second fills the cache.
    for (let round = 0; round < 2; round += 1)
      await send('GET /page?utm_source=1;callback=evil&utm_x=evil&a=1', 'Host: www.example');
    expect(await victim('/page?a=1')).not.toContain(MARK);
    expect(origin.seen.slice(1).map(({ url }) => url)).toEqual(['/page?a=1']);
  });

  it.each([
    '/page%3Fevil',
    '/page;evil',
    '/page%2fevil',
    '//page',
    '/page/.',
    '/PAGE',
    '/page?',
    '/page%20evil',
  ])('does not serve the response for %s as /page', async (path) => {
    await send(`GET ${path}`, 'Host: www.example');
    const answer = await victim();
    expect(answer).toContain('"/page"');
    expect(answer).toContain('fwd=uri-miss');
  });
});

describe('Client address headers', () => {
  it.each(['GET', 'POST'])('removes forged addresses from a %s request to the origin', async (method) => {
    const names = ['X-Forwarded-For', 'X-Real-IP', 'Client-IP', 'True-Client-IP', 'X-Client-IP', 'Forwarded'];
    await send(`${method} /page`, 'Host: www.example', ...names.map((name) => `${name}: 192.0.2.66`));
    expect(origin.seen).toHaveLength(1);
    expect(JSON.stringify(origin.seen)).not.toContain('192.0.2.66');
  });
});

describe('Cache deception', () => {
  it.each([
    ['without a lifetime, despite a static file extension', { 'content-type': 'text/html' }],
    [
      'with Set-Cookie and only Expires',
      { 'set-cookie': 'session=1', expires: 'Fri, 01 Jan 2100 00:00:00 GMT' },
    ],
    ['marked private', { 'cache-control': 'private, max-age=60' }],
    ['with Vary: *', { 'cache-control': 'max-age=60', vary: '*' }],
  ])('does not store a response %s', async (_, fields) => {
    origin.handler = (_message, response) =>
      response.writeHead(200, fields).end('account of one client') && undefined;
    for (let round = 0; round < 2; round++)
      expect(await send('GET /account/x.css', 'Host: www.example', 'Cookie: session=1')).toContain(
        'account of',
      );
    expect(origin.seen).toHaveLength(2);
    expect(under.blobs.usage().contents).toBe(0);
  });

  it('does not store the response to a request with Authorization by default', async () => {
    const asks = () => send('GET /account', 'Host: www.example', 'Authorization: Basic dTpw');
    await asks();
    await asks();
    expect(origin.seen).toHaveLength(2);
    expect(await victim('/account')).toContain('fwd=uri-miss');
  });
});
