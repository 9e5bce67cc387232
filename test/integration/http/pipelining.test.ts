import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { connect, type Socket } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { EDGE_DEFAULTS } from '../../../node/http/cache/context.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { elapse } from '../../support/real-time.ts';
import { settled } from '../../support/step-clock.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';
import { siteOf } from './checks/crowd.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let socket: Socket;
let text: string;
/** The requests that the origin has not answered yet. */
let waiting: Map<string, ServerResponse>;

const eventually = <T>(value: () => T) => expect.poll(value, { timeout: 20_000, interval: 10 });
const pathsOf = (count: number) => Array.from({ length: count }, (_, n) => `/${n}`);
const received = () => [...text.matchAll(/<(\/\d+)>/g)].map(([, path]) => path);

async function send(paths: string[], setting: Partial<EdgeSetting> = {}, fields = ''): Promise<void> {
  waiting = new Map();
  text = '';
  origin = await startOrigin(({ url = '' }, response) => {
    waiting.set(url, response);
    response.once('close', () => waiting.delete(url));
  });
  under = await startEdge({ origin: origin.url, ...setting });
  // Localhost has no quotas.
  socket = connect({ host: '127.0.0.1', port: under.port, localAddress: '127.0.1.1' });
  socket.on('error', () => undefined);
  socket.on('data', (part) => {
    text += part.toString('latin1');
  });
  socket.write(paths.map((path) => `GET ${path} HTTP/1.1\r\nHost: a.test\r\n${fields}\r\n`).join(''));
}

function answer(path: string, control = 'no-store', padding = 0): void {
  const body = `${'x'.repeat(padding)}<${path}>`;
  waiting.get(path)!.writeHead(200, { 'cache-control': control, 'content-length': body.length }).end(body);
}

afterEach(async () => {
  socket.destroy();
  await under.close();
  await origin.close();
});

describe.runIf(hasLoopbackNetwork()).each([0, 1])('Pipelined requests with %i threads', (threads) => {
  it('reach the origin together and once, and are answered in order', async () => {
    const paths = pathsOf(12);
    await send(paths, { threads });
    await eventually(() => waiting.size).toBe(12);
    for (const [n, path] of [...paths.entries()].reverse())
      answer(path, n % 2 ? 'no-store' : 'max-age=60', n % 3 ? 0 : 2_000_000);
    await eventually(() => text.endsWith('</11>')).toBe(true);
    expect(received()).toEqual(paths);
    expect(origin.seen).toHaveLength(12);
  });

  it('wait for their turn instead of exceeding a quota', async () => {
    const paths = pathsOf(8);
    await send(paths, { threads, options: { quotas: { ...EDGE_DEFAULTS.quotas, requests: 4 } } });
    for (const path of paths) {
      await eventually(() => waiting.has(path)).toBe(true);
      expect(waiting.size).toBeLessThanOrEqual(2);
      answer(path);
    }
    await eventually(received).toEqual(paths);
  });

  it.each([1, 4])('take no place of `concurrency = %i` before their turn', async (responses) => {
    const paths = pathsOf(8);
    const { rules } = siteOf(`rules = [{ name = "few", path = ["/*"], concurrency = ${responses} }]`);
    await send(paths, { threads, site: { rules: rules! } });
    for (const path of paths) {
      await eventually(() => waiting.has(path)).toBe(true);
      expect(waiting.size).toBe(1);
      answer(path);
    }
    await eventually(received).toEqual(paths);
  });

  it('are cancelled when the client leaves', async () => {
    // Without the cookie, the fetches would go on for other clients.
    await send(pathsOf(50), { threads }, 'Cookie: session=1\r\n');
    await eventually(() => waiting.size).toBe(33);
    socket.resetAndDestroy();
    await eventually(() => waiting.size).toBe(0);
    expect(origin.seen).toHaveLength(33);
  });
});

describe.runIf(hasLoopbackNetwork())('A queued response', () => {
  it('does not cut an earlier one when it breaks off', async () => {
    await send(pathsOf(2));
    await eventually(() => waiting.size).toBe(2);
    const broken = waiting.get('/1')!.writeHead(200, { 'content-length': 9 });
    broken.write('x', () => broken.destroy());
    await once(broken, 'close');
    await settled();
    answer('/0');
    await eventually(() => socket.destroyed).toBe(true);
    expect(received()).toEqual(['/0']);
  });

  it('may wait for longer than the idle timeout', async () => {
    await send(pathsOf(2), { options: { clientTimeoutMs: 400 } });
    await eventually(() => waiting.size).toBe(2);
    answer('/1', 'no-store', 200_000);
    await elapse(900, 'expiry');
    answer('/0');
    await eventually(() => text.endsWith('</1>')).toBe(true);
  });
});
