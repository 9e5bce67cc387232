import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { elapse } from '../../support/real-time.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let opened: Socket[];
beforeEach(async () => {
  opened = [];
  origin = await startOrigin((message, response, seen) => {
    const path = message.url ?? '';
    const fields = { 'cache-control': 'max-age=60', etag: '"1"' };
    if (message.method === 'POST')
      response.writeHead(200, { 'content-length': 4 + seen.body.length }).end(`got ${seen.body}`);
    else if (path.startsWith('/chunked')) response.writeHead(200, fields).end('in chunks');
    else if (path.startsWith('/pass')) response.writeHead(200, { 'cache-control': 'no-store' }).end('passed');
    else if (path.startsWith('/big'))
      response.writeHead(200, { ...fields, 'content-length': 3_000_000 }).end('x'.repeat(3_000_000));
    else if (path.startsWith('/empty')) response.writeHead(204, fields).end();
    else response.writeHead(200, { ...fields, 'content-length': 5 }).end('hello');
  });
});
afterEach(async () => {
  for (const socket of opened) socket.destroy();
  await under.close();
  await origin.close();
});

class RawClient {
  text = '';
  ended = false;
  readonly socket: Socket;
  constructor() {
    this.socket = connect({ host: '127.0.0.1', port: under.port, allowHalfOpen: true });
    this.socket.setEncoding('latin1');
    this.socket.on('data', (part: string) => {
      this.text += part;
    });
    this.socket.on('end', () => {
      this.ended = true;
    });
    this.socket.on('error', () => undefined);
    opened.push(this.socket);
  }
  async until(...parts: string[]): Promise<string> {
    for (const part of parts) await expect.poll(() => this.text).toContain(part);
    return this.text;
  }
  send(text: string): void {
    this.socket.write(text, 'latin1');
  }
}
const get = (path: string, more = '') => `GET ${path} HTTP/1.1\r\nHost: a.test\r\n${more}\r\n`;
const stored = async (path: string) => {
  const key16 = key16Of(`a.test${path}` as ResourceKey, under.site.secret);
  await expect.poll(() => under.index.get(key16).length).toBe(1);
};
const count = (text: string, part: string) => text.split(part).length - 1;

describe('FastConnection', () => {
  beforeEach(async () => {
    under = await startEdge({ origin: origin.url });
  });

  it('serves hits, misses, ranges and POST requests on one connection', async () => {
    const client = new RawClient();
    client.send(get('/a'));
    await client.until('hello');
    await stored('/a');
    client.send(get('/a'));
    client.send(get('/a'));
    await expect.poll(() => count(client.text, 'hello')).toBe(3);
    expect(count(client.text, '"pop-1"; hit')).toBe(2);
    client.send(get('/a', 'If-None-Match: "1"\r\n'));
    await client.until('304 Not Modified');
    client.send(get('/a', 'Range: bytes=1-2\r\n'));
    await client.until('content-range: bytes 1-2/5\r\n', '\r\n\r\nel');
    client.send(get('/chunked'));
    await client.until('9\r\nin chunks\r\n0\r\n\r\n');
    client.send(get('/pass'));
    await client.until('6\r\npassed\r\n0\r\n\r\n');
    client.send(get('/empty'));
    await client.until('204 No Content');
    // From here on Node's parser has the connection.
    client.send('POST /a HTTP/1.1\r\nHost: a.test\r\nContent-Length: 3\r\n\r\nabc');
    await client.until('got abc');
    client.send(get('/a'));
    await expect.poll(() => count(client.text, '\r\n\r\nhello')).toBe(4);
    expect(client.ended).toBe(false);
    expect(count(client.text, 'HTTP/1.1 ')).toBe(10);
  });

  it('serves pipelined and fragmented requests in order', async () => {
    const client = new RawClient();
    client.send(get('/a') + get('/chunked') + get('/nothing?1') + get('/pass'));
    const text = await client.until('passed');
    expect(text.indexOf('hello')).toBeLessThan(text.indexOf('in chunks'));
    expect(text.indexOf('in chunks')).toBeLessThan(text.lastIndexOf('hello'));
    client.send(`${get('/a')}GET /pa`);
    await expect.poll(() => count(client.text, 'hello')).toBe(3);
    for (const byte of 'ss HTTP/1.1\r\nHost: a.test\r\n\r\n') client.send(byte);
    await expect.poll(() => count(client.text, 'passed')).toBe(2);
    client.send(
      `${get('/a')}POST /a HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nxyz\r\n0\r\n\r\n`,
    );
    await client.until('got xyz');
    expect(count(client.text, 'hello')).toBe(4);
  });

  it('stays open after forwarding a large request body', async () => {
    const client = new RawClient();
    client.send(get('/a'));
    await client.until('hello');
    const body = Array.from({ length: 60_000 }, (_, n) => `${n} `).join('');
    client.send(`POST /a HTTP/1.1\r\nHost: a.test\r\nContent-Length: ${body.length}\r\n\r\n`);
    for (let at = 0; at < body.length; at += 50_000) {
      client.send(body.slice(at, at + 50_000));
      await elapse(5, 'pace');
    }
    await client.until(`got ${body}`);
    client.send(get('/a'));
    await expect.poll(() => count(client.text, '\r\n\r\nhello')).toBe(2);
  });

  it('responds to HEAD with Content-Length and no body', async () => {
    const client = new RawClient();
    client.send(`${get('/a').replace('GET', 'HEAD')}${get('/pass')}`);
    const text = await client.until('passed');
    expect(text).toContain('content-length: 5\r\n');
    expect(text).not.toContain('hello');
  });

  it('closes after Connection: close or a half-close by the client', async () => {
    const asked = new RawClient();
    asked.send(get('/a', 'Connection: close\r\n'));
    await asked.until('Connection: close', 'hello');
    await expect.poll(() => asked.ended).toBe(true);
    const silent = new RawClient();
    silent.send(get('/chunked'));
    await silent.until('in chunks');
    silent.socket.end(get('/pass'));
    await silent.until('passed');
    await expect.poll(() => silent.ended).toBe(true);
  });

  it('pauses without losing requests while the client is not reading', async () => {
    await (await fetch(`${under.url}/big`, { headers: { host: 'a.test' } })).arrayBuffer();
    const client = new RawClient();
    client.socket.pause();
    for (let at = 0; at < 8; at++) client.send(get('/big'));
    for (let at = 0; at < 1000; at++) client.send(get(`/a?${at}`, `X-Filler: ${'x'.repeat(200)}\r\n`));
    client.socket.read(0);
    await expect.poll(() => client.socket.readableLength).toBeGreaterThan(0);
    await elapse(300, 'silence');
    expect(under.observations.length).toBeLessThan(500);
    let bytes = 0;
    client.socket.removeAllListeners('data');
    client.socket.on('data', (part: string) => {
      bytes += part.length;
    });
    client.socket.resume();
    await expect.poll(() => under.observations.length).toBe(1009);
    await expect.poll(() => bytes).toBeGreaterThan(8 * 3_000_000 + 1000 * 200);
  }, 90_000);

  it('finishes the response in progress when the listener closes', async () => {
    const idle = new RawClient();
    idle.send(get('/a'));
    await idle.until('hello');
    const busy = new RawClient();
    let answer = () => undefined as unknown;
    origin.handler = (_message, response) => {
      answer = () => response.writeHead(200, { 'content-length': 4 }).end('late');
    };
    busy.send(get('/late'));
    await expect.poll(() => origin.seen.length).toBe(2);
    const closed = under.edge.close(120_000);
    await expect.poll(() => idle.socket.destroyed || idle.ended).toBe(true);
    answer();
    await busy.until('late');
    await closed;
    await expect.poll(() => busy.socket.destroyed || busy.ended).toBe(true);
  });

  it.each([
    ['two hosts', get('/a', 'Host: b.test\r\n')],
    ['a folded field', get('/a', 'X: a\r\n b\r\n')],
    ['both framings', get('/a', 'Content-Length: 3\r\nTransfer-Encoding: chunked\r\n')],
    ['two lengths', get('/a', 'Content-Length: 3\r\nContent-Length: 4\r\n')],
    ['a blank before the colon', get('/a', 'Content-Length : 3\r\n')],
    ['a bare line feed', 'GET /a HTTP/1.1\nHost: a.test\n\n'],
    ['a control character', get('/a', 'X: a\x01b\r\n')],
    ['no host', 'GET /a HTTP/1.1\r\n\r\n'],
    ['path traversal', get('/../a')],
  ])('rejects a request with %s after a valid one', async (_, bad) => {
    const client = new RawClient();
    client.send(get('/a'));
    await client.until('hello');
    client.send(bad);
    await client.until('HTTP/1.1 400 Bad Request');
    expect(origin.seen.length).toBe(1);
  });
});
