import { describe, expect, it } from 'vitest';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import type { CatalogueMessage } from '../../../actors/replication/catalogue.ts';
import { createCatalogue } from '../../../actors/replication/catalogue.ts';
import { ReplicaStore } from '../../../actors/services/storage/replicas.ts';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import { SegmentStore } from '../../../node/storage/segments/store.ts';
import { LEARNED } from '../../../node/storage/storage.ts';
import { HybridClock } from '../../../protocol/core/hybrid-clock.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { type GossipReceiver, typedGossip } from '../../../protocol/core/ports/gossip.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { type ByteStreams, typedStreams } from '../../../protocol/core/ports/streams.ts';
import { CATALOGUE_TOPIC } from '../../../protocol/replication/catalogue/messages.ts';
import { Trust } from '../../../protocol/replication/provenance/trust.ts';
import { VirtualBlobs } from '../../sim/world/blobs.ts';
import { VirtualDatabase } from '../../sim/world/database.ts';
import { VirtualDisk } from '../../sim/world/disk.ts';
import { SeededDraws } from '../../sim/world/random.ts';
import { MAILBOX } from '../../support/mailbox.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';
import { popOf, purgesOf, resource } from '../purge/invalidation/pops.ts';

const page = resource('a.example/page');

/** Starts two PoPs that lose gossip, but no calls, while `lossy` is set. The first one's clock leads by `aheadMs`. */
async function pair(aheadMs = 0) {
  const steps = new StepClock();
  const air = { lossy: false, gossips: [] as number[] };
  const receivers = new Map<number, GossipReceiver<Uint8Array>>();
  const handlers = new Map<string, Parameters<ByteStreams['handle']>[1]>();
  const start = async (n: number, other: number) => {
    const clock: Clock = {
      now: () => steps.now() + (n === 1 ? aheadMs : 0),
      monotonic: () => steps.monotonic(),
      after: (delayMs, fn) => steps.after(delayMs, fn),
    };
    const [self, peer] = [popOf(n), popOf(other)];
    const metrics = new CountingMetrics();
    const demand = { speed: 1, now: () => clock.now(), at: (real: number) => real };
    const disk = { clock, random: new SeededDraws(n).random, conditions: () => ({ minMs: 1, maxMs: 2 }) };
    const database = new VirtualDatabase().open(disk);
    const sizes = { budgetBytes: 1 << 20, memoryBytes: 1 << 18, maxObjectBytes: 1 << 18 };
    const disks = new DiskSet([sizes.budgetBytes]);
    const blobs = new VirtualBlobs().open({
      ...disk,
      ...sizes,
      space: disks.spaces[0]!,
      lost: () => undefined,
    });
    const hybrid = new HybridClock(self);
    const world = { clock, demand, random: seededRandom(1), log: silentLog, metrics };
    const opening = ReplicaStore.open(
      {
        ...sizes,
        scrubRate: 1 << 20,
        trackedResources: 1_024,
        ruleOf: () => 'plain',
        cutOff: () => 'serve-stale',
      },
      {
        self,
        database,
        blobs,
        hybrid,
        purges: purgesOf(n),
        trust: new Trust(() => undefined),
        reconciled: () => true,
        unsureBefore: () => undefined,
        openEntries: (policy) =>
          SegmentStore.open({
            ...world,
            folders: [new VirtualDisk().open(disk)],
            secret: new Uint8Array(32),
            capacity: 1_000,
            disks,
            policy,
          }),
        learned: database.table(LEARNED),
        yieldTurn: settled,
      },
      world,
    );
    await steps.advance(20);
    const index = await opening;
    const system = new ActorSystem({ clock, log: silentLog, metrics, yieldTurn: settled });
    const actor = system.run(
      system.reference<CatalogueMessage>('catalogue', MAILBOX),
      createCatalogue({
        isAllowed: () => true,
        isAllowedAll: () => true,
        index,
        demand,
        gossip: typedGossip({
          publish: async (_topic, bytes) => {
            air.gossips.push(CATALOGUE_TOPIC.message.decode(bytes).rows.length);
            if (!air.lossy) await receivers.get(other)?.(self, bytes);
          },
          subscribe: (_topic, receive) => void receivers.set(n, receive),
        }),
        streams: typedStreams({
          call: async (_peer, protocol, request) => {
            const handler = handlers.get(protocol.id + other);
            if (!handler) throw new Error('it has not started');
            return handler(self, request, new AbortController().signal, async () => undefined);
          },
          handle: (protocol, handler) => void handlers.set(protocol.id + n, handler),
        }),
        peers: { self, connected: () => [peer], roundTripMs: () => 1, watch: () => () => undefined },
      }),
    );
    const group = system.group('root', 'one-for-one', { restarts: 0, withinMs: 1_000 }, [actor]);
    await system.start(group, (error) => {
      throw error;
    });
    const store = async (body: string) => {
      const putting = blobs.put(Buffer.from(body));
      await steps.advance(10);
      const content = await putting;
      const storing = index.store(index.begin(page.key, page.key16, page.site), {
        variant: '',
        status: 200,
        content,
        size: body.length,
        tags: [],
        headers: [],
        requestedAt: clock.now(),
        receivedAt: clock.now(),
        source: 'client',
      });
      await steps.advance(10);
      await storing;
    };
    return { index, store };
  };
  const one = await start(1, 2);
  const two = await start(2, 1);
  await steps.advance(10_000);
  air.gossips.length = 0;
  return { clock: steps, air, one, two };
}

describe('Catalogue actor', () => {
  it('repeats its log position, so that a peer requests a lost last change', async () => {
    const { clock, air, one, two } = await pair();
    const known = () => two.index.holders(page.key16, [popOf(1)]).length;
    air.lossy = true;
    await one.store('once');
    await clock.advance(500);
    expect([air.gossips, known()]).toEqual([[1], 0]);
    air.lossy = false;
    // The next periodic exchange is not due yet, so only the reminder can have this effect.
    await clock.advance(2_000);
    expect([air.gossips, known()]).toEqual([[1, 0], 1]);
  });

  it('backs off its reminders until the next change', async () => {
    const { clock, air, one } = await pair();
    await one.store('once');
    await clock.advance(10 * 60_000);
    // After 2, 4, 8, 16 and 32 seconds, and then every 64.
    expect(air.gossips).toEqual([1, ...Array<number>(5 + Math.floor((600 - 62) / 64)).fill(0)]);
    air.gossips.length = 0;
    await one.store('twice');
    await clock.advance(10_000);
    expect(air.gossips).toEqual([1, 0, 0]);
  });

  it('accepts a version that a wrong clock has numbered', async () => {
    const { clock, one, two } = await pair(10 * 60_000);
    const known = () => two.index.catalogue.versions.size;
    await one.store('from the future');
    await clock.advance(60_000);
    expect([two.index.holders(page.key16, [popOf(1)]).length, known()]).toEqual([1, 1]);
  });
});
