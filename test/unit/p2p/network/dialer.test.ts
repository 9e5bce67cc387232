import { describe, expect, it } from 'vitest';
import { Dialer, FIRST_DELAY_MS, LAST_DELAY_MS } from '../../../../node/p2p/network/dialer.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { testLog } from '../../../integration/p2p/network/cluster.ts';
import { stepClock } from './step-clock.ts';

/** Returns a peer id without generating a key pair. */
const pop = (n: number): PopId => popIdOf(new Uint8Array(32).map((_, i) => (n >> (8 * (i % 4))) & 255));

function world(self = pop(1), seed = 1) {
  const time = stepClock();
  const dials: { at: number; address: string; pop: PopId | undefined }[] = [];
  const connected = new Set<PopId>();
  const state: { answer: (address: string, pop?: PopId) => PopId | undefined; hosts: string[] } = {
    hosts: ['192.0.2.1'],
    answer: () => undefined,
  };
  const dialer = new Dialer(self, {
    clock: time.clock,
    random: seededRandom(seed),
    log: testLog(),
    isConnected: (peer) => connected.has(peer),
    lookup: async () => state.hosts.map((address) => ({ address, family: 4 })),
    dial: async (address, peer) => {
      dials.push({ at: time.clock.monotonic(), address, pop: peer });
      const found = state.answer(address, peer);
      if (!found) throw new Error('connection refused');
      connected.add(found);
      dialer.up(found);
      return found;
    },
  });
  return { ...time, dials, connected, dialer, state };
}

describe('Dialer', () => {
  it('finds a PoP among the addresses of a name, also if that had only its own at first', async () => {
    const { dialer, run, connected, state } = world();
    state.answer = (address) => ({ '/ip4/192.0.2.1/tcp/1': pop(1), '/ip4/192.0.2.4/tcp/1': pop(4) })[address];
    dialer.addBootstrap('/dns4/presage.default.svc/tcp/1');
    await run(10_000);
    state.hosts.push('192.0.2.2', '192.0.2.3', '192.0.2.4');
    await run(60_000);
    expect(connected).toContain(pop(4));
  });

  it('reaches a PoP at its third address', async () => {
    const { dialer, state } = world();
    state.answer = (address, peer) => (address === 'third' ? peer : undefined);
    dialer.learn(pop(2), ['first', 'second', 'third']);
    await expect(dialer.reach(pop(2))).resolves.toBeUndefined();
  });

  it('retries indefinitely, with exponential backoff and jitter', async () => {
    const { dialer, run, dials } = world();
    dialer.addBootstrap('/ip4/192.0.2.1/tcp/1');
    await run(3_600_000);
    const gaps = dials.slice(1).map(({ at }, i) => at - dials[i]!.at);
    expect(dials[0]!.at).toBe(0);
    for (const [i, gap] of gaps.entries()) {
      const base = Math.min(LAST_DELAY_MS, FIRST_DELAY_MS * 2 ** (i + 1));
      expect(gap).toBeGreaterThanOrEqual(base * 0.5);
      expect(gap).toBeLessThanOrEqual(base * 1.5);
    }
    expect(gaps.length).toBeGreaterThan(70);
    expect(new Set(gaps.slice(20).map(Math.round)).size).toBeGreaterThan(30);
  });
  it('resets the backoff after a successful connection', async () => {
    const { dialer, run, dials, connected, state } = world();
    const other = pop(2);
    state.answer = () => other;
    dialer.addBootstrap('/ip4/192.0.2.1/tcp/1');
    await run(10);
    expect(connected.has(other)).toBe(true);
    await run(100_000);
    expect(dials).toHaveLength(1);
    connected.delete(other);
    dialer.down(other);
    await run(100_000 + FIRST_DELAY_MS * 1.5);
    expect(dials).toHaveLength(2);
    expect(dials[1]!.pop).toBe(other);
  });
  it('lets the PoP with the smaller id dial first', async () => {
    const [low, high] = [pop(1), pop(2)].sort() as [PopId, PopId];
    const eager = world(low);
    const patient = world(high);
    eager.dialer.learn(high, ['/ip4/192.0.2.2/tcp/1']);
    patient.dialer.learn(low, ['/ip4/192.0.2.1/tcp/1']);
    await eager.run(5_000);
    await patient.run(5_000);
    expect(eager.dials[0]!.at).toBeLessThan(200);
    expect(patient.dials[0]!.at).toBeGreaterThan(500);
  });
  it('forgets the address that turns out to be its own', async () => {
    const { dialer, run, dials, state, pending } = world();
    state.answer = () => pop(1);
    dialer.addBootstrap('/ip4/192.0.2.1/tcp/1');
    dialer.addBootstrap(`/ip4/192.0.2.1/tcp/1/p2p/${pop(1)}`);
    await run(3_600_000);
    expect(dials).toHaveLength(1);
    expect(pending()).toBe(0);
  });
  it('does not dial a forgotten PoP', async () => {
    const { dialer, run, dials } = world();
    dialer.learn(pop(2), ['/ip4/192.0.2.2/tcp/1']);
    dialer.forget(pop(2));
    await run(100_000);
    expect(dials).toEqual([]);
    await expect(dialer.reach(pop(2))).rejects.toMatchObject({ code: 'PEER_UNKNOWN' });
  });
  it('builds a full mesh of 64 PoPs, and a connected graph of degree 40 or so with 300', () => {
    const members = Array.from({ length: 300 }, (_, i) => pop(i + 1));
    const chosen = new Map(
      members.map((self) => {
        const { dialer } = world(self);
        for (const other of members) dialer.learn(other, ['/ip4/192.0.2.2/tcp/1']);
        return [self, dialer.neighbors()] as const;
      }),
    );
    const links = new Map(members.map((self) => [self, new Set<PopId>()]));
    for (const [self, wanted] of chosen) {
      for (const other of wanted) {
        links.get(self)!.add(other);
        links.get(other)!.add(self);
      }
    }
    const degrees = [...links.values()].map(({ size }) => size).sort((a, b) => a - b);
    expect(degrees[150]).toBeGreaterThanOrEqual(36);
    expect(degrees[150]).toBeLessThanOrEqual(44);
    expect(degrees.at(-1)).toBeLessThan(64);
    const reached = new Set<PopId>([members[0]!]);
    for (const self of reached) for (const other of links.get(self)!) reached.add(other);
    expect(reached.size).toBe(300);

    const few = world(members[0]);
    for (const other of members.slice(0, 64)) few.dialer.learn(other, ['/ip4/192.0.2.2/tcp/1']);
    expect(few.dialer.neighbors()).toHaveLength(63);
  });
});
