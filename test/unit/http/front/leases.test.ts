import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import { Deliveries } from '../../../../node/http/front/deliveries.ts';
import { leaseOnly } from '../../../../node/http/front/kinds/lease.ts';
import { INDEX_BYTES_MAX, LeaseIndex } from '../../../../node/http/front/lease-index.ts';
import { Leases } from '../../../../node/http/front/leases.ts';
import { systemClock } from '../../../../node/platform/clock.ts';
import { VirtualClock } from '../../../sim/world/clock.ts';
import { CountingMetrics } from '../../../support/step-clock.ts';

const MUTATIONS = ['recall before activation', 'no wait for deliveries', 'lost recall confirmed'] as const;

/**
 * Simulates two fronts with delayed bodies and lost downstream purges, one of another PoP. Counts old hits after a
 * clearance.
 */
async function simulate(seed: number, mutation?: (typeof MUTATIONS)[number]) {
  let state = seed * 7_919;
  const random = () => {
    state = (state * 48_271) % 0x7fffffff;
    return state / 0x7fffffff;
  };
  const time = new VirtualClock();
  const clock = { now: () => time.now, monotonic: () => time.now, after: time.after.bind(time) };
  const delay = (maxMs: number) => new Promise<void>((resolve) => clock.after(random() * maxMs, resolve));
  const cached = new Map<string, { version: number; until: number }>();
  const seen = { active: 0, acknowledged: 0, hits: 0, stale: 0 };
  let delivery = Promise.resolve();
  const remove = async (names: readonly string[]) => {
    await delay(20);
    const isReachable = time.now % 60_000 < 40_000 && random() > 0.1;
    if (isReachable) for (const name of names) cached.delete(name);
    else if (mutation !== 'lost recall confirmed') throw new Error('lost');
  };
  const leases = new Leases(5, {
    clock,
    metrics: new CountingMetrics(),
    purger: { remove: (_tokens, names) => remove(names), removeAll: () => remove(['own']) },
    deliveries: { settle: async () => (mutation === 'no wait for deliveries' ? undefined : delivery) },
  });
  const request = async (front: string) => {
    const hit = cached.get(front);
    if (hit && hit.until > time.now) {
      seen[hit.version < seen.acknowledged ? 'stale' : 'hits'] += 1;
    } else if (front === 'own' || random() < 0.01) {
      const wanted = { seconds: 600, tokens: ['page'] };
      const { seconds } = front === 'own' ? leases.grant(wanted, front) : leases.grantFixed(wanted);
      const entry = { version: seen.active, until: time.now + (seconds + random()) * 1000 };
      const stored = delay(500).then(() => void cached.set(front, entry));
      if (front === 'own') delivery = stored;
      await stored;
    }
  };
  const purge = async () => {
    if (mutation === 'recall before activation') leases.purgeDownstream(['page']);
    await delay(1_000);
    seen.active += 1;
    if (mutation !== 'recall before activation') leases.purgeDownstream(['page']);
    if ((await leases.clearance(4_000)).state !== 'not-cleared') seen.acknowledged = seen.active;
  };
  const repeat = (step: () => Promise<void>) =>
    void delay(300)
      .then(step)
      .then(() => repeat(step));
  for (const step of [purge, () => request('own'), () => request('other')]) repeat(step);
  await time.runSettled(120_000);
  return seen;
}

describe('Leases', () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8])('keep purges true in simulated fronts, seed %i', async (seed) => {
    const { stale, hits, acknowledged } = await simulate(seed);
    expect(stale).toBe(0);
    expect(Math.min(hits, acknowledged)).toBeGreaterThan(20);
  });

  it.each(MUTATIONS)('fail with the mutation "%s"', async (mutation) => {
    expect((await simulate(1, mutation)).stale).toBeGreaterThan(0);
  });

  it('replace all directives that would extend them', () => {
    const fields = Object.entries({
      age: '7',
      'cdn-cache-control': 'max-age=99',
      'cache-control': 'public, max-age=60, S-MaxAge=99, stale-if-error=99',
    });
    const marked = Object.fromEntries(leaseOnly.mark(fields, { seconds: 2, tokens: [] }));
    expect(marked).toEqual({ age: '7', 'cache-control': 's-maxage=9, stale-while-revalidate=0, max-age=60' });
  });
});

describe('LeaseIndex', () => {
  it('evicts only expired leases', () => {
    const index = new LeaseIndex();
    const add = (letter: string, now: number) =>
      index.add(letter.repeat(INDEX_BYTES_MAX / 2), { tokens: [letter], until: now + 10 }, now);
    expect([add('a', 0), add('b', 9), add('c', 10)]).toEqual([true, false, true]);
    expect(index.take(['a', 'b', 'c']).map(([letter]) => letter)).toEqual(['c']);
    expect(index.bytes).toBe(0);
  });
});

describe('Deliveries', () => {
  it('settle only when the front has closed its side', async () => {
    const server = createServer().listen(0, '127.0.0.1');
    onTestFinished(() => void server.close());
    await once(server, 'listening');
    const front = connect({
      host: '127.0.0.1',
      port: (server.address() as AddressInfo).port,
      allowHalfOpen: true,
    });
    const [socket] = await once(server, 'connection');
    const deliveries = new Deliveries(systemClock);
    deliveries.add(socket, ['page'], Promise.resolve(0));
    await deliveries.settle(new Set(['other']));
    const settled = deliveries.settle(new Set(['page']));
    expect(await Promise.race([settled, once(front.resume(), 'end').then(() => 'asked')])).toBe('asked');
    front.end();
    await settled;
  });
});
