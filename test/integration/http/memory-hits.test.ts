import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { collectGarbage } from '../../support/collect-garbage.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

const SIZES = { '/small': 500, '/middle': 40_000, '/large': 1_500_000 } as const;
/** Returns a body with embedded offsets, so that lost, repeated or moved bytes are detected. */
function content(path: string, version: string): Buffer {
  const size = SIZES[path as keyof typeof SIZES] ?? 10;
  const bytes = Buffer.alloc(size, version);
  for (let at = 0; at + 4 <= size; at += 4096) bytes.writeUInt32BE(at, at);
  return bytes;
}

describe('Memory hits', () => {
  let origin: OriginUnderTest;
  let under: EdgeUnderTest;
  let version: string;
  let opened: Socket[];
  beforeEach(async () => {
    version = 'a';
    opened = [];
    origin = await startOrigin((message, response) => {
      const path = (message.url ?? '').split('?', 1)[0]!;
      const language = message.headers['accept-language'] ?? 'none';
      const varies = path === '/varies';
      const body = varies ? Buffer.from(language.padEnd(10)) : content(path, version);
      response.writeHead(200, {
        'cache-control': 'max-age=60',
        etag: `"${version}"`,
        'content-length': body.length,
        ...(varies && { vary: 'x-kind, accept-language' }),
      });
      response.end(body);
    });
    under = await startEdge({ origin: origin.url, options: { clientTimeoutMs: 20_000 } });
  });
  afterEach(async () => {
    for (const socket of opened) socket.destroy();
    await under.close();
    await origin.close();
  });

  const request = (path: string, more = '') => `GET ${path} HTTP/1.1\r\nHost: a.test\r\n${more}\r\n`;
  const key16 = (path: string) => key16Of(`a.test${path}` as ResourceKey, under.site.secret);

  /** A client that reads complete responses from one connection. */
  class Client {
    readonly socket: Socket;
    #parts: Buffer[] = [];
    #length = 0;
    constructor() {
      this.socket = connect(under.port, '127.0.0.1');
      this.socket.on('error', () => undefined);
      this.socket.on('data', (part: Buffer) => {
        this.#parts.push(part);
        this.#length += part.length;
      });
      opened.push(this.socket);
    }
    send(text: string): void {
      this.socket.write(text, 'latin1');
    }
    /** Returns all received bytes. Joins them lazily, because 20 large responses may be buffered. */
    #received(): Buffer {
      const whole = this.#parts.length === 1 ? this.#parts[0]! : Buffer.concat(this.#parts);
      this.#parts = [whole];
      return whole;
    }
    async answer(): Promise<{ head: string; body: Buffer }> {
      const wait = { timeout: 20_000, interval: 2 };
      await expect.poll(() => this.#received().indexOf('\r\n\r\n'), wait).toBeGreaterThan(0);
      const end = this.#received().indexOf('\r\n\r\n');
      const head = this.#received().toString('latin1', 0, end);
      const length = head.startsWith('HTTP/1.1 304') ? 0 : Number(/content-length: (\d+)/.exec(head)?.[1]);
      const whole = end + 4 + length;
      await expect.poll(() => this.#length, wait).toBeGreaterThanOrEqual(whole);
      const received = this.#received();
      this.#parts = [received.subarray(whole)];
      this.#length -= whole;
      return { head, body: received.subarray(end + 4, whole) };
    }
    async get(path: string, more = '') {
      this.send(request(path, more));
      return this.answer();
    }
  }
  /** Requests a path until it is stored, the request is memoized and the response is prepared. */
  async function warmed(path: string): Promise<Client> {
    const client = new Client();
    await client.get(path);
    await expect.poll(() => under.index.get(key16(path)).length).toBe(1);
    for (let time = 0; time < 6; time += 1) await client.get(path);
    return client;
  }

  it('frees an evicted response although a conditional request for it is memoized', async () => {
    const client = await warmed('/middle');
    expect((await client.get('/middle', 'If-None-Match: "a"\r\n')).head).toContain(' 304 ');
    const replica = new WeakRef(under.index.get(key16('/middle'))[0]!);
    await under.index.drop(key16('/middle'), '');
    under.index.touched.length = 0;
    under.observations.length = 0;
    const afterCollection = () => {
      collectGarbage();
      return replica.deref()?.key;
    };
    await expect.poll(afterCollection).toBeUndefined();
  });

  it.each(Object.keys(SIZES))('serves and counts repeated and pipelined requests for %s', async (path) => {
    const client = await warmed(path);
    const expected = content(path, 'a');
    const before = under.observations.length;
    for (let time = 0; time < 20; time += 1) {
      const { head, body } = await client.get(path);
      expect(head).toContain('"pop-1"; hit');
      expect(body.equals(expected)).toBe(true);
    }
    client.send(request(path).repeat(20));
    for (let time = 0; time < 20; time += 1) expect((await client.answer()).body.equals(expected)).toBe(true);
    expect(under.observations.length - before).toBe(40);
    for (const seen of under.observations.slice(before))
      expect(seen).toMatchObject({
        hit: 'hit',
        status: 200,
        bytes: expected.length,
        size: expected.length,
      });
    expect(origin.seen.length).toBe(1);
  });

  it.each(Object.keys(SIZES))(
    'stops serving the old %s on a reused connection after a purge',
    async (path) => {
      const client = await warmed(path);
      version = 'b';
      expect((await client.get(path)).body.equals(content(path, 'a'))).toBe(true);
      under.index.purge(key16(path));
      for (let time = 0; time < 5; time += 1)
        expect((await client.get(path)).body.equals(content(path, 'b'))).toBe(true);
      // The soft purge must apply to a stored replica, not to a fill in progress.
      await expect
        .poll(() => under.index.get(key16(path)).map((replica) => under.index.validity(replica)))
        .toEqual(['valid']);
      version = 'c';
      under.index.purge(key16(path), true);
      for (let time = 0; time < 5; time += 1)
        expect((await client.get(path)).body.equals(content(path, 'c'))).toBe(true);
    },
  );

  it('updates Age until the response expires', async () => {
    const client = await warmed('/small');
    for (const [pushed, age] of [
      [10_000, 10],
      [20_000, 30],
      [15_000, 45],
    ] as const) {
      under.demand.push(pushed);
      for (let time = 0; time < 3; time += 1) {
        const { head } = await client.get('/small');
        const stated = Number(/\r\nage: (\d+)/.exec(head)?.[1]);
        expect(stated).toBeGreaterThanOrEqual(age);
        expect(head).toContain(`hit; ttl=${60 - stated}`);
      }
    }
    under.demand.push(16_000);
    version = 'b';
    expect((await client.get('/small')).body.equals(content('/small', 'b'))).toBe(true);
  });

  it('returns 304 only for a matching entity tag', async () => {
    const client = await warmed('/small');
    for (let time = 0; time < 5; time += 1) {
      const { head } = await client.get('/small', 'If-None-Match: "x", "a"\r\n');
      expect(head).toMatch(/^HTTP\/1.1 304 Not Modified\r\n/);
      expect(head).toContain('etag: "a"');
      expect((await client.get('/small', 'If-None-Match: "b"\r\n')).head).toMatch(/^HTTP\/1.1 200 OK\r\n/);
    }
    const notModified = under.observations.filter(({ status }) => status === 304);
    expect(notModified.length).toBe(5);
    expect(notModified[0]).toMatchObject({ hit: 'hit', bytes: 0, size: 500 });
    version = 'b';
    under.index.purge(key16('/small'));
    expect((await client.get('/small', 'If-None-Match: "x", "a"\r\n')).head).toMatch(/^HTTP\/1.1 200 OK\r\n/);
    await expect.poll(() => under.index.get(key16('/small')).length).toBe(1);
    for (let time = 0; time < 4; time += 1)
      expect((await client.get('/small', 'If-None-Match: "x", "a"\r\n')).head).toMatch(
        /^HTTP\/1.1 200 OK\r\n/,
      );
  });

  it('respects Cache-Control, Range and Accept-Language on a reused connection', async () => {
    const client = await warmed('/small');
    const asked = origin.seen.length;
    expect((await client.get('/small', 'Cache-Control: no-cache\r\n')).head).not.toContain('"pop-1"; hit');
    expect(origin.seen.length).toBe(asked + 1);
    expect((await client.get('/small', 'Range: bytes=0-3\r\n')).head).toMatch(/^HTTP\/1.1 206/);
    const kinds = new Client();
    for (let time = 0; time < 4; time += 1) {
      for (const language of ['de', 'fr']) {
        const { body } = await kinds.get('/varies', `Accept-Language: ${language}\r\n`);
        expect(body.toString().trim()).toBe(language);
        await expect.poll(() => under.index.get(key16('/varies')).length).toBeGreaterThan(0);
      }
    }
  });

  it('keeps serving while one client stalls and another disconnects', async () => {
    const leaver = await warmed('/large');
    const expected = content('/large', 'a');
    const slow = new Client();
    slow.socket.pause();
    slow.send(request('/large').repeat(12));
    leaver.socket.pause();
    leaver.send(request('/large').repeat(12));
    // A paused socket reads until its own buffer is full, once it has been asked to.
    slow.socket.read(0);
    for (const { socket } of [slow, leaver])
      await expect.poll(() => socket.readableLength).toBeGreaterThan(0);
    leaver.socket.destroy();
    expect((await new Client().get('/large')).body.equals(expected)).toBe(true);
    slow.socket.resume();
    for (let time = 0; time < 12; time += 1) expect((await slow.answer()).body.equals(expected)).toBe(true);
  }, 60_000);
});
