import { expect, it, onTestFinished } from 'vitest';
import { EventHub } from '../../../node/admin/rpc/events.ts';
import { createRpc } from '../../../node/admin/rpc/server.ts';
import { connect } from '../../../node/client/index.ts';
import { openLog } from '../../../node/platform/log.ts';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';
import { scratch } from '../../e2e/daemon.ts';

it('The client gets past and new events of its types once, across a lost connection, until it aborts', async () => {
  const dataDir = scratch(onTestFinished);
  const hub = new EventHub(() => 42);
  const parts = {
    methods: [],
    events: hub,
    metrics: new MetricsRegistry(),
    log: openLog({ level: 'error' }),
    health: () => ({ ready: true, lacks: [] }),
  };
  const serve = () => createRpc(parts, { dataDir, version: '0' });
  const emit = (version: number) => hub.emit('charter', { version, hash: 'a: b' });
  const client = connect({ dataDir });
  await expect(client.events()).rejects.toMatchObject({ code: 'RPC_UNREACHABLE' });

  let server = await serve();
  onTestFinished(() => server.close());
  emit(1);
  hub.emit('degraded', { degraded: true });
  const stop = new AbortController();
  const events = await client.events({ types: ['charter'], recent: true, signal: stop.signal });
  emit(2);
  await server.close();
  emit(3);
  server = await serve();
  for (const version of [1, 2, 3])
    expect((await events.next()).value).toEqual({ type: 'charter', data: { version, hash: 'a: b', at: 42 } });
  const last = events.next();
  stop.abort();
  expect((await last).done).toBe(true);
  await expect.poll(() => hub.listeners).toBe(0);
});
