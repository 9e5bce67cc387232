import { createSocket } from 'node:dgram';
import * as packets from 'dns-packet';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { DnsListener } from '../../../node/dns/server/server.ts';
import { DnsThreads, startDnsThread } from '../../../node/dns/server/threads.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { ASSUMED_CAPACITY } from '../../../protocol/routing/load-meter.ts';
import { type RoutingPop, RoutingTable } from '../../../protocol/routing/table.ts';
import { labelOfKey16 } from '../../../protocol/sites/label.ts';
import { until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { onLinux } from '../../support/system.ts';
import { charter, heldInBoston, query, shop, zones } from '../../unit/dns/world.ts';

const pop = (name: string, at: number, n: number, state: RoutingPop['state'] = 'up'): RoutingPop => ({
  id: `id-${name}` as never,
  name,
  region: charter.regions[at]!,
  addresses: { v4: [`192.0.2.${n}`], v6: [] },
  capacity: ASSUMED_CAPACITY,
  state,
  reachable: true,
});
const tableOf = (...pops: RoutingPop[]) =>
  RoutingTable.build({ charter, pops, holders: () => undefined, demand: new Map() });

describe.runIf(onLinux('SO_REUSEPORT'))('DnsThreads', () => {
  const metrics = new CountingMetrics();
  const sites = [{ id: shop, hosts: ['www.cdn.example'] }];
  const held = new Map([[heldInBoston, ['id-boston' as never]]]);
  const started: ReturnType<typeof startDnsThread>[] = [];
  let threads: DnsThreads;
  let listener: DnsListener;

  beforeAll(async () => {
    threads = await DnsThreads.start(
      { zones, threads: 2 },
      {
        charter: { ...charter, sites },
        holders: (key16) => held.get(key16),
        clock: systemClock,
        log: silentLog,
        metrics,
        random: seededRandom(3),
        startThread: () => {
          const thread = startDnsThread();
          started.push(thread);
          return thread;
        },
      },
    );
    // While both threads are dead, an outgoing connection of another test could take an ephemeral port, and keep it for a minute.
    listener = await threads.listen('127.0.0.1', await freePort());
  });
  afterAll(() => threads.close());

  /** Queries from many source ports in order to reach all threads. A lost response yields undefined. */
  async function ask(name: string, type = 'A', times = 24): Promise<unknown[]> {
    return Promise.all(
      Array.from({ length: times }, (_, id) => {
        const socket = createSocket('udp4');
        return new Promise<unknown>((resolve) => {
          const timer = setTimeout(() => resolve(undefined), 1500);
          socket.on('message', (bytes) => {
            clearTimeout(timer);
            const [answer] = packets.decode(bytes).answers ?? [];
            resolve(answer && 'data' in answer ? `${answer.data}` : packets.decode(bytes).id);
          });
          socket.send(query(name, type, { id: id + 1000 }), listener.address.port, listener.address.host);
        }).finally(() => socket.close());
      }),
    );
  }
  const eventually = (check: () => Promise<boolean>) => until('all threads agree', check).then(() => true);
  const all = (value: string) => async (name: string, type?: string) =>
    (await ask(name, type)).every((answer) => answer === value);

  it('sends a new routing table to every thread', async () => {
    threads.swap(tableOf(pop('paris', 0, 1), pop('boston', 1, 2)));
    expect(await eventually(() => all('192.0.2.1')('www.cdn.example'))).toBe(true);
    threads.swap(tableOf(pop('paris', 0, 1, 'sick'), pop('boston', 1, 2)));
    expect(await eventually(() => all('192.0.2.2')('www.cdn.example'))).toBe(true);
    threads.swap(tableOf(pop('paris', 0, 1), pop('boston', 1, 2)));
    expect(await eventually(() => all('192.0.2.1')('www.cdn.example'))).toBe(true);
  });

  it('listens on a wildcard beside its own address', async () => {
    const { port } = listener.address;
    const wildcard = await threads.listen('0.0.0.0', port);
    expect(wildcard.address.port).toBe(port);
    await wildcard.close();
  });

  it('routes a resource to its current holder', async () => {
    const name = `${labelOfKey16(heldInBoston)}.r.cdn.example`;
    expect(await eventually(() => all('192.0.2.2')(name))).toBe(true);
    held.delete(heldInBoston);
    expect(await eventually(() => all('192.0.2.1')(name))).toBe(true);
  });

  it('locates clients with the active charter', async () => {
    const here = { cidr: '127.0.0.0/8', region: charter.regions[1]! };
    threads.setCharter({ ...charter, networks: [here], sites });
    expect(await eventually(() => all('192.0.2.2')('www.cdn.example'))).toBe(true);
    threads.setCharter({ ...charter, sites });
    expect(await eventually(() => all('192.0.2.1')('www.cdn.example'))).toBe(true);
  });

  it('serves short-lived records and collects metrics on every thread', async () => {
    await threads.setText('_acme-challenge.cdn.example', 'token', Date.now() + 60_000);
    expect(await all('token')('_acme-challenge.cdn.example', 'TXT')).toBe(true);
    await expect(threads.setText('other.example', 'token', Date.now() + 60_000)).rejects.toMatchObject({
      code: 'RPC_PARAMS',
    });
    expect(await eventually(async () => (metrics.counts.get('dns_queries_total udp') ?? 0) > 100)).toBe(true);
  });

  it('replaces a dead thread and restores its state', async () => {
    expect(started.length).toBe(2);
    await started[0]!.terminate();
    await started[1]!.terminate();
    // Both original threads have exited, so any response comes from a replacement.
    expect(await eventually(() => all('192.0.2.1')('www.cdn.example'))).toBe(true);
    expect(await eventually(() => all('token')('_acme-challenge.cdn.example', 'TXT'))).toBe(true);
    expect(started.length).toBeGreaterThanOrEqual(4);
    expect(metrics.counts.get('errors_total WORKER_FAILED')).toBe(2);
  });

  it('replaces a dead thread after the zone of a short-lived record was removed', async () => {
    threads.setZones([...zones, { name: 'removed.example.' }]);
    await threads.setText('removed.example', 'token', Date.now() + 600_000);
    threads.setZones(zones);
    await Promise.all(started.slice(2).map((thread) => thread.terminate()));
    expect(await eventually(() => all('192.0.2.1')('www.cdn.example'))).toBe(true);
  });
});
