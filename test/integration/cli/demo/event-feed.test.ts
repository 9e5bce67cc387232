import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { EventHub } from '../../../../node/admin/rpc/events.ts';
import { createRpc, type RpcServer } from '../../../../node/admin/rpc/server.ts';
import { EventFeed, type FeedEvent } from '../../../../node/cli/demo/cluster/event-feed.ts';
import { openLog } from '../../../../node/platform/log.ts';
import { MetricsRegistry } from '../../../../node/platform/metrics.ts';
import type { Key16, ResourceKey } from '../../../../protocol/core/ids.ts';

describe('EventFeed', () => {
  let dataDir: string;
  let rpc: RpcServer | undefined;
  const received: FeedEvent[] = [];
  let feed: EventFeed;

  const serve = async (events: EventHub) => {
    rpc = await createRpc(
      {
        methods: [],
        events,
        metrics: new MetricsRegistry(),
        log: openLog({ level: 'error' }),
        health: () => ({ ready: true, lacks: [] }),
      },
      { dataDir, version: '0' },
    );
    return rpc;
  };
  beforeEach(async () => {
    received.length = 0;
    dataDir = await mkdtemp(join(tmpdir(), 'presage-feed-'));
    feed = new EventFeed(
      { socket: join(dataDir, 'rpc.sock'), types: ['mirror'] },
      { onEvent: (event) => received.push(event) },
    );
  });
  afterEach(async () => {
    feed.close();
    await rpc?.close();
    await rm(dataDir, { recursive: true, force: true });
  });

  it('delivers past and new events of its types exactly once across a reconnect', async () => {
    const events = new EventHub(() => 42);
    const mirror = (size: number) => ({
      key16: 'a' as Key16,
      key: 'a.example/' as ResourceKey,
      size,
      source: 'plan' as const,
      region: null,
    });
    await serve(events);
    events.emit('mirror', mirror(1));
    events.emit('degraded', { degraded: true });
    feed.open();
    await vi.waitFor(() => expect(received).toHaveLength(1), { timeout: 30_000 });
    events.emit('mirror', mirror(2));
    await vi.waitFor(() => expect(received).toHaveLength(2), { timeout: 30_000 });
    expect(received[1]).toEqual({ type: 'mirror', data: { ...mirror(2), at: 42 } });

    await rpc?.close();
    events.emit('mirror', mirror(3));
    await serve(events);
    await vi.waitFor(() => expect(received).toHaveLength(3), { timeout: 30_000 });
    expect(received.map(({ data }) => data)).toMatchObject([{ size: 1 }, { size: 2 }, { size: 3 }]);
  });
});
