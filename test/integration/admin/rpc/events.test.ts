import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { rpcClient } from '../../../../node/admin/rpc/client.ts';
import { EventHub, STREAMS_MAX } from '../../../../node/admin/rpc/events.ts';
import { createRpc, type RpcServer } from '../../../../node/admin/rpc/server.ts';
import { MetricsRegistry } from '../../../../node/platform/metrics.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { silentLog } from '../../../support/step-clock.ts';

let directory: string;
let server: RpcServer;
let events: EventHub;
let health = { ready: true, lacks: [] as string[] };

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'presage-rpc-'));
  events = new EventHub(() => 1000);
  health = { ready: true, lacks: [] };
  server = await createRpc(
    {
      methods: [],
      events,
      metrics: new MetricsRegistry({ process: false }),
      log: silentLog,
      health: () => health,
    },
    { dataDir: directory, version: '1.2.3' },
  );
});
afterEach(async () => {
  await server.close();
  rmSync(directory, { recursive: true });
});

const get = (path: string) =>
  new Promise<{ status: number; headers: NodeJS.Dict<string | string[]>; body: string }>(
    (resolve, reject) => {
      const call = request({ socketPath: server.socket, path }, (response) => {
        let text = '';
        response.setEncoding('utf8');
        response.on('data', (part: string) => {
          text += part;
        });
        response.on('end', () =>
          resolve({ status: response.statusCode ?? 0, headers: response.headers, body: text }),
        );
      });
      call.on('error', reject);
      call.end();
    },
  );

describe('RPC server', () => {
  it('distinguishes liveness from readiness', async () => {
    expect((await get('/healthz')).status).toBe(200);
    expect((await get('/readyz')).status).toBe(200);
    health = { ready: false, lacks: ['no origin: set `origin`'] };
    const response = await get('/readyz');
    expect([response.status, JSON.parse(response.body)]).toEqual([503, health]);
    expect((await get('/healthz')).status).toBe(200);
  });

  it('serves metrics in the Prometheus text format', async () => {
    await rpcClient(directory)
      .call('status', {})
      .catch(() => undefined);
    const { body, headers } = await get('/metrics');
    expect(headers['content-type']).toContain('text/plain');
    expect(body).toContain('presage_rpc_errors_total{method="unknown",code="RPC_METHOD"} 1');
  });

  const stream = (path: string, headers: Record<string, string> = {}) =>
    new Promise<{
      next: (until: string) => Promise<string>;
      stop: () => void;
      pause: () => void;
      resume: () => void;
    }>((resolve) => {
      const opened = request({ socketPath: server.socket, path, headers }, (response) => {
        let text = '';
        let check = () => undefined as unknown;
        response.setEncoding('utf8');
        response.on('data', (part: string) => {
          text += part;
          check();
        });
        response.on('error', () => undefined);
        resolve({
          next: (until) =>
            new Promise((found) => {
              check = () => text.includes(until) && found(text);
              check();
            }),
          stop: () => opened.destroy(),
          pause: () => response.pause(),
          resume: () => response.resume(),
        });
      });
      opened.on('error', () => undefined);
      opened.end();
    });

  const purge = (seq: number) => ({ issuer: 'a' as PopId, seq, kind: 'url' as const, soft: false });

  it('filters events by type and resumes after Last-Event-ID', async () => {
    events.emit('purge', purge(1));
    events.emit('charter', { version: 7, hash: '' });
    const all = await stream('/events', { 'last-event-id': '1' });
    const some = await stream('/events?types=purge');
    events.emit('degraded', { degraded: true });
    events.emit('purge', purge(2));
    const text = await all.next('"seq":2');
    expect(text).toContain('id: 2\nevent: charter\ndata: {"version":7,"hash":"","at":1000}\n\n');
    expect(text).not.toContain('"seq":1');
    expect(await some.next('"seq":2')).not.toContain('degraded');
    all.stop();
    some.stop();
  });

  it('drops the oldest events for a slow client and reports how many', async () => {
    const slow = await stream('/events');
    slow.pause();
    const hash = 'x'.repeat(10_000);
    for (let version = 0; version < 3000; version += 1) {
      events.emit('charter', { version, hash });
      if (version % 100 === 0) await new Promise((resolve) => setImmediate(resolve));
    }
    slow.resume();
    const text = await slow.next('event: lagged');
    const lost = Number(/event: lagged\ndata: \{"lost":(\d+)\}/.exec(text)?.[1]);
    expect(lost).toBeGreaterThan(1000);
    await slow.next('"version":2999');
    slow.stop();
  });

  it('forgets disconnected clients and closes despite open streams', async () => {
    const left = await stream('/events');
    left.stop();
    await expect.poll(() => events.listeners).toBe(0);
    await stream('/events');
    await server.close();
    expect(existsSync(server.socket)).toBe(false);
  });

  it('returns 503 above the maximum number of event streams', async () => {
    // The daemon listens to its own events too.
    events.subscribe(() => undefined);
    const streams = await Promise.all(Array.from({ length: STREAMS_MAX }, () => stream('/events')));
    expect(events.listeners).toBe(STREAMS_MAX + 1);
    expect((await get('/events')).status).toBe(503);
    for (const one of streams) one.stop();
    await expect.poll(() => events.listeners).toBe(1);
    (await stream('/events')).stop();
  });
});
