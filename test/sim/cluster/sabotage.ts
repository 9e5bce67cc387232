import type { PurgeSet } from '../../../protocol/invalidation/purge-set.ts';
import type { Tampering } from '../world/network.ts';
import type { SimulatedPop } from '../world/pop.ts';
import type { Draw, Fault } from './draw.ts';
import { type Outcome, Scenario } from './scenario.ts';

/** A mutation that is put in on purpose: a checker must notice it, or the simulation proves nothing. */
export interface Mutation {
  readonly name: string;
  /** The checker that is to notice it. */
  readonly by: string;
  readonly pops: number;
  readonly faults: readonly Fault[];
  /** The first seed in which it was noticed; the tests look from there on. */
  readonly seed: number;
  /** What the seed drew, changed. */
  redraw?(drawn: Draw): Partial<Draw>;
  /** What honest PoPs send in place of what they should. */
  readonly tampering?: Tampering;
  /** Once, before the PoP starts for the first time. */
  build?(pop: SimulatedPop): void;
  /** Before each start. */
  start?(pop: SimulatedPop): void;
  /** When it runs, before anybody is served. */
  running?(pop: SimulatedPop): void;
}

const withoutCalls = (silenced: string): Tampering => ({
  gossip: (topic, bytes) => (topic === silenced ? [] : [bytes]),
  request: (protocol, bytes) => (protocol === silenced ? undefined : bytes),
  reply: (_protocol, bytes) => bytes,
});

const purgesOf = (pop: SimulatedPop): PurgeSet | undefined => pop.running?.store.purges;

export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'a disk that says that it has written before it has',
    ...{ seed: 1, by: 'agreement', pops: 4, faults: ['crash', 'torn'] },
    // Lost purges would be noticed first.
    redraw: () => ({ purgeMs: Number.MAX_SAFE_INTEGER }),
    build: (pop) => {
      pop.database.liesAboutSync = true;
    },
  },
  {
    name: 'decisions are forgotten at a restart',
    ...{ seed: 1, by: 'agreement', pops: 1, faults: ['crash'] },
    start: (pop) => pop.database.forget('agreement'),
  },
  {
    name: 'purges are forgotten at a restart',
    ...{ seed: 1, by: 'durable', pops: 1, faults: ['crash'] },
    start: (pop) => pop.database.forget('notices'),
  },
  {
    name: 'purges are acknowledged before they are on disk',
    ...{ seed: 6, by: 'durable', pops: 3, faults: ['torn'] },
    redraw: () => ({ purgeMs: 1_000, tear: 0.02 }),
    running: (pop) => {
      const notices = pop.running?.store.notices;
      if (!notices) return;
      const { write } = notices;
      // Each batch is written when the next one comes.
      let pending: Parameters<typeof write> = [[], []];
      notices.write = async (...batch) => {
        write.apply(notices, pending).catch(() => undefined);
        pending = batch;
      };
    },
  },
  {
    name: 'a fetch that began before a purge is stored as if it had begun after',
    ...{ seed: 3, by: 'stale', pops: 3, faults: ['origin'] },
    redraw: (drawn) => ({ origin: { ...drawn.origin, minMs: 300, maxMs: 1_500, failures: 0 }, purgeMs: 400 }),
    running: (pop) => {
      const own = purgesOf(pop);
      if (!own) return;
      const { fenceAt } = own;
      own.fenceAt = (_ordinal, handle) => fenceAt.call(own, own.ordinal, handle);
      own.purgedSince = () => false;
    },
  },
  {
    name: 'clocks are compared instead of fences',
    ...{ seed: 6, by: 'stale', pops: 3, faults: ['skew', 'partition'] },
    redraw: (drawn) => ({ skews: drawn.skews.map((_, at) => at * 20_000), purgeMs: 800 }),
    running: (pop) => {
      const own = purgesOf(pop);
      const issuers = () => [pop.id, ...(pop.running?.network?.known() ?? [])];
      // Purges are numbered by their issuers' clocks.
      if (own) own.fenceAt = () => new Map(issuers().map((issuer) => [issuer, pop.now]));
    },
  },
  {
    name: 'what a peer hands over is taken whatever its fence says',
    ...{ seed: 1, by: 'stale', pops: 5, faults: ['one-way', 'network'] },
    redraw: () => ({ purgeMs: 300, requestMs: 20 }),
    running: (pop) => {
      const index = pop.running?.store.replicas;
      const own = purgesOf(pop);
      if (!index || !own) return;
      const { adopt } = index;
      index.adopt = (replica) =>
        adopt.call(index, { ...replica, fence: own.fenceAt(own.ordinal, own.handle(replica)) });
    },
  },
  {
    name: 'stored bytes are handed out as they are found',
    ...{ seed: 44, by: 'content', pops: 2, faults: ['damage'] },
    redraw: ({ resources }) => ({ resources: resources.map((one) => ({ ...one, size: 70_000 + one.size })) }),
    build: (pop) => {
      pop.blobs.verifies = false;
    },
  },
  {
    name: 'purges travel by no other way than gossip, and that is lost',
    ...{ seed: 1, by: 'progress', pops: 4, faults: [] },
    tampering: withoutCalls('notices'),
  },
  {
    name: 'nobody tells what it holds',
    ...{ seed: 1, by: 'catalogues', pops: 4, faults: [] },
    tampering: withoutCalls('catalogue'),
  },
  {
    name: 'more liars than can be borne, all with wild forecasts',
    ...{ seed: 1, by: 'demand', pops: 4, faults: ['liars'] },
    redraw: () => ({ liars: new Set([0, 1, 2]), wild: true }),
  },
];

/** Seeds with the mutation, and how many of them it was noticed in by the checker that is to notice it. */
export async function hunt(
  mutation: Mutation,
  seeds: number,
  from = 1,
): Promise<{
  readonly caught: number;
  readonly others: readonly Outcome[];
  readonly first: number | undefined;
}> {
  const others: Outcome[] = [];
  let caught = 0;
  let first: number | undefined;
  for (let seed = from; seed < from + seeds; seed += 1) {
    const { pops, faults } = mutation;
    const outcome = await new Scenario({ seed, pops, faults: new Set(faults), mutation }).run();
    if (outcome.broken?.includes(`${mutation.by}: `)) {
      caught += 1;
      first ??= seed;
    } else if (outcome.broken) others.push(outcome);
  }
  return { caught, others, first };
}
