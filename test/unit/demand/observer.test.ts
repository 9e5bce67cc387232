import { describe, expect, it } from 'vitest';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import { createObserver, ObservationBuffer } from '../../../actors/summaries/observer.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { type GossipReceiver, typedGossip } from '../../../protocol/core/ports/gossip.ts';
import { type Capacities, SUMMARY_TOPIC, type Summary } from '../../../protocol/demand/summary.ts';
import type { Observation } from '../../../protocol/demand/window.ts';
import { MAILBOX } from '../../support/mailbox.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';

const pop = (letter: string) => `12D3KooW${letter.repeat(44)}` as PopId;
const EPOCH_MS = 10_000;
const capacities: Capacities = {
  storageBudgetMiB: 10,
  storageFreeMiB: 5,
  fillKiBps: 100,
  load: 3,
  state: 'up',
};

const observation = (at: number): Observation => ({
  key16: '0123456789abcdef0123456789abcdef' as Key16,
  site: 'www' as SiteId,
  region: 'eu' as RegionId,
  bytes: 10,
  size: 10,
  clientPrefix: 1,
  at,
  shareable: true,
});

async function observer(timerJitterMs = 0) {
  const clock = new StepClock(1_700_000_003_000);
  const exact = clock.after.bind(clock);
  clock.after = (delayMs, fn) => exact(delayMs - (delayMs > 1_000 ? timerJitterMs : 0), fn);
  const metrics = new CountingMetrics();
  const published: Summary[] = [];
  const epochs: number[] = [];
  const shared: Summary[] = [];
  const subscription: { receive?: GossipReceiver<Uint8Array> } = {};
  const gossip = typedGossip({
    publish: async (_topic, bytes) => void published.push(SUMMARY_TOPIC.message.decode(bytes)),
    subscribe: (_topic, receive) => {
      subscription.receive = receive;
    },
  });
  const observations = new ObservationBuffer(metrics);
  const system = new ActorSystem({ clock, log: silentLog, metrics, yieldTurn: settled });
  const actor = system.run(
    system.reference<never>('observer', MAILBOX),
    createObserver({
      observations,
      gossip,
      epochMs: EPOCH_MS,
      sequence: 100,
      demand: { speed: 1, now: () => clock.now(), at: (real) => real },
      peers: {
        self: pop('a'),
        connected: () => [],
        roundTripMs: () => undefined,
        watch: () => () => undefined,
      },
      capacities: () => capacities,
      rateSums: () => [],
      seen: () => undefined,
      shared: (summary) => void shared.push(summary),
      closed: (epoch) => void epochs.push(epoch),
    }),
  );
  await system.start(
    system.group('root', 'one-for-one', { restarts: 1, withinMs: 1_000 }, [actor]),
    () => undefined,
  );
  return { clock, observations, published, epochs, shared, subscription, metrics };
}

describe('Observer', () => {
  it('closes and publishes one window at each epoch boundary', async () => {
    const { clock, observations, published, epochs } = await observer();
    observations.push(observation(clock.now()));
    observations.push(observation(clock.now()));
    await clock.advance(25_000);
    expect(published.map(({ sequence, requests }) => [sequence, requests])).toEqual([
      [100, 2],
      [101, 0],
    ]);
    expect(epochs).toEqual([170_000_001, 170_000_002]);
  });

  it('closes each epoch once when timers fire early', async () => {
    const { clock, epochs } = await observer(3);
    await clock.advance(40_000);
    expect(epochs).toEqual([170_000_001, 170_000_002, 170_000_003, 170_000_004]);
  });

  it('accepts summaries of peers unless they are repeated, forged or from the future', async () => {
    const { clock, published, shared, subscription } = await observer();
    await clock.advance(8_000);
    const own = published[0]!;
    shared.length = 0;
    const theirs = SUMMARY_TOPIC.message.encode({ ...own, pop: pop('b') });
    expect(await subscription.receive?.(pop('b'), theirs)).toEqual({ verdict: 'accept' });
    expect(await subscription.receive?.(pop('b'), theirs)).toEqual({ verdict: 'ignore', code: 'WIRE_STALE' });
    expect(await subscription.receive?.(pop('c'), theirs)).toEqual({
      verdict: 'reject',
      code: 'WIRE_ORIGIN',
    });
    const later = { ...own, pop: pop('c'), from: own.from + 1e9, to: own.to + 1e9 };
    expect(await subscription.receive?.(pop('c'), SUMMARY_TOPIC.message.encode(later))).toEqual({
      verdict: 'ignore',
      code: 'WIRE_FUTURE',
    });
    expect(await subscription.receive?.(pop('c'), Uint8Array.of(0x91, 0x91))).toMatchObject({
      verdict: 'reject',
    });
    expect(shared.map((summary) => summary.pop)).toEqual([pop('b')]);
  });
});

describe('ObservationBuffer', () => {
  it('merges the equal requests of a network until they are taken', () => {
    const buffer = new ObservationBuffer(new CountingMetrics());
    const one: Observation = {
      key16: 'a' as Key16,
      site: 's' as SiteId,
      region: 'r' as RegionId,
      bytes: 9,
      size: 9,
      clientPrefix: 1,
      at: 0,
      shareable: true,
    };
    for (const change of [{ key16: 'b' as Key16 }, { clientPrefix: 2 }, { bytes: 0 }, { shareable: false }]) {
      for (const each of [one, { ...one, count: 2 }, { ...one, ...change }]) buffer.merge(each);
      expect(buffer.take()).toEqual([
        { ...one, count: 3 },
        { ...one, ...change },
      ]);
    }
  });
});
