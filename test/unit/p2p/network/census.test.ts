import { describe, expect, it } from 'vitest';
import { Census } from '../../../../node/p2p/network/census.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { CallHandler } from '../../../../protocol/core/ports/streams.ts';
import { typedStreams } from '../../../../protocol/core/ports/streams.ts';
import { popOf } from '../../purge/invalidation/pops.ts';

const [A, B, C] = [popOf(1), popOf(2), popOf(3)];

/** The connected PoPs A and B, with what each knows of the cluster. */
function pair() {
  const time = { now: 0 };
  const clock = { now: () => time.now, monotonic: () => time.now, after: () => () => undefined };
  const handlers = new Map<PopId, CallHandler<Uint8Array, Uint8Array>>();
  const open = (self: PopId, other: PopId) => {
    const knows = { pops: [other], clones: [] as PopId[], excluded: [] as PopId[] };
    const census = new Census(true, {
      clock,
      network: {
        everKnown: () => knows.pops,
        lastCertificateOf: () => undefined,
        isExcluded: (pop) => knows.excluded.includes(pop),
        clones: () => knows.clones,
      },
      operator: { roster: () => [], firstMembers: () => [] },
      peers: { self, connected: () => [other], roundTripMs: () => 1, watch: () => () => undefined },
      streams: typedStreams({
        call: (peer, _, request) =>
          handlers.get(peer)!(self, request, new AbortController().signal, async () => undefined),
        handle: (_, handler) => void handlers.set(self, handler),
      }),
    });
    return { census, knows };
  };
  const [a, b] = [open(A, B), open(B, A)];
  const pass = async (ms: number, running = [a, b]) => {
    time.now += ms;
    for (const { census } of running) census.sample();
    await new Promise(setImmediate);
  };
  return { a, b, pass };
}

describe('Census', () => {
  it('learns from a peer of the PoPs and clones that this PoP does not know', async () => {
    const { a, b } = pair();
    expect(await a.census.ask()([B])).toEqual({ pops: new Map(), clones: [] });
    b.knows.pops.push(C);
    b.knows.clones.push(A);
    const hearsay = await a.census.ask()([B]);
    expect([hearsay.pops.has(C), hearsay.clones]).toEqual([true, [A]]);
    a.knows.excluded.push(C);
    expect((await a.census.ask()([B])).pops.has(C)).toBe(false);
  });

  it('tells the peers of a lasting problem with readiness, and of its end', async () => {
    const { a, b, pass } = pair();
    a.census.isBlocked = () => true;
    await pass(500);
    expect(b.census.isReady(A)).toBe(true);
    for (let round = 0; round < 10; round += 1) {
      await pass(3_000);
      expect([a.census.isReady(A), b.census.isReady(A)]).toEqual([false, false]);
    }
    a.census.isBlocked = () => false;
    await pass(500);
    expect(b.census.isReady(A)).toBe(true);
  });

  it('forgets a report that its sender no longer repeats', async () => {
    const { a, b, pass } = pair();
    b.knows.clones.push(A);
    await pass(500);
    expect(a.census.clones()).toEqual([A]);
    await pass(20_000, [a]);
    expect(a.census.clones()).toEqual([]);
  });

  it('tells a PoP that has never met its peers from the last of a cluster', () => {
    const { census, knows } = pair().a;
    knows.pops = [];
    expect([census.isStranger, census.isLast]).toEqual([true, false]);
    Object.assign(knows, { pops: [B], excluded: [B] });
    expect([census.isStranger, census.isLast]).toEqual([false, true]);
  });
});
