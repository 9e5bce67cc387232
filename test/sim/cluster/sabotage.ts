import type { PurgeSet } from '../../../protocol/purge/invalidation/purge-set.ts';
import type { ClusterNetwork, Tampering } from '../world/network.ts';
import type { SimulatedPop } from '../world/pop.ts';
import type { Draw, Fault } from './draw.ts';
import { REGIONS, STALE_HOST } from './operator.ts';
import { type Outcome, Scenario } from './scenario.ts';

/** A deliberate bug. The simulation must detect it, which shows that its checkers work. */
export interface Mutation {
  readonly name: string;
  /** Name of the checker that must detect it. */
  readonly by: string;
  readonly pops: number;
  readonly faults: readonly Fault[];
  /** First seed known to detect it. The tests start there. */
  readonly seed: number;
  /** Overrides parameters that the seed has drawn. */
  redraw?(drawn: Draw): Partial<Draw>;
  /** Changes the outgoing messages of honest PoPs. */
  readonly tampering?: Tampering;
  /** Called once, before the first start of a PoP. */
  build?(pop: SimulatedPop, network: ClusterNetwork): void;
  /** Called before each start. */
  start?(pop: SimulatedPop): void;
  /** Called after each start, before the first client request. */
  running?(pop: SimulatedPop): void;
}

const withoutCalls = (silenced: string): Tampering => ({
  gossip: (topic, bytes) => (topic === silenced ? [] : [bytes]),
  request: (protocol, bytes) => (protocol === silenced ? undefined : bytes),
  reply: (_protocol, bytes) => bytes,
});

const purgesOf = (pop: SimulatedPop): PurgeSet | undefined => pop.running?.store.purges;

/** A workload in which every PoP is the home of some resources, which the others copy early and keep. */
const manyCopies = ({ origin }: Draw): Partial<Draw> => ({
  verify: 'none',
  audit: 0,
  wild: true,
  speed: 1,
  requestMs: 20,
  hostileMs: 8_000,
  origin: { ...origin, maxMs: 60 },
  resources: Array.from({ length: 32 }, (_, at) => ({
    key: `${STALE_HOST}/docs/${at}`,
    tags: ['tag-all'],
    size: 100,
    maxAgeSeconds: 3_600,
    version: 1,
    askedFrom: Object.fromEntries(REGIONS.map((region) => [region, 0])),
  })),
});

/** Gives each run of a PoP a new witness of its votes, which would otherwise make up for their loss. */
const blindVoteGuard = ({ witness }: SimulatedPop): void => {
  const open = witness.open.bind(witness);
  let runs = 0;
  witness.open = (world) => {
    const disk = open(world);
    return { ...disk, open: (name) => disk.open(name === 'votes' ? `votes-${++runs}` : name) };
  };
};

export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'fsync returns before the data is on disk',
    seed: 23,
    by: 'agreement',
    pops: 4,
    faults: ['crash', 'torn'],
    // Disable purges, or their loss would be detected first.
    redraw: () => ({ purgeMs: Number.MAX_SAFE_INTEGER }),
    build: (pop) => {
      pop.database.liesAboutSync = true;
      blindVoteGuard(pop);
    },
  },
  {
    name: 'decisions are forgotten at a restart',
    seed: 1,
    by: 'agreement',
    pops: 1,
    faults: ['crash'],
    build: blindVoteGuard,
    start: (pop) => pop.database.forget('agreement'),
  },
  {
    name: 'purges are forgotten at a restart',
    seed: 1,
    by: 'durable',
    pops: 1,
    faults: ['crash'],
    start: (pop) => pop.database.forget('notices'),
  },
  {
    name: 'purges are acknowledged before they are on disk',
    seed: 6,
    by: 'durable',
    pops: 3,
    faults: ['torn'],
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
    seed: 3,
    by: 'stale',
    pops: 3,
    faults: ['origin'],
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
    seed: 6,
    by: 'stale',
    pops: 3,
    faults: ['skew', 'partition'],
    redraw: (drawn) => ({ skews: drawn.skews.map((_, at) => at * 20_000), purgeMs: 800 }),
    running: (pop) => {
      const own = purgesOf(pop);
      const issuers = () => [pop.id, ...(pop.running?.network?.known() ?? [])];
      // Purges are numbered by their issuers' clocks.
      if (own) own.fenceAt = () => new Map(issuers().map((issuer) => [issuer, pop.now]));
    },
  },
  {
    name: 'replicas from peers are accepted regardless of their purge fence',
    seed: 1,
    by: 'stale',
    pops: 5,
    faults: ['one-way', 'network'],
    redraw: () => ({ purgeMs: 300, requestMs: 20 }),
    running: (pop) => {
      const index = pop.running?.store.replicas;
      const own = purgesOf(pop);
      if (!index || !own) return;
      const { adopt } = index;
      const { covers } = own;
      own.covers = (fence, resource) => (resource.provenance ? 'valid' : covers.call(own, fence, resource));
      index.adopt = (replica) =>
        adopt.call(index, { ...replica, fence: own.fenceAt(own.ordinal, own.handle(replica)) });
    },
  },
  {
    name: 'no provenance check: signatures of replicas are not verified',
    seed: 1,
    by: 'content',
    pops: 4,
    faults: ['liars'],
    redraw: (drawn) => ({ ...manyCopies(drawn), forgeries: ['body', 'field'] }),
    running: ({ running }) => {
      if (running) running.store.signatures.isValid = () => true;
    },
  },
  {
    name: 'fence believed: a fence may name purges that were never issued',
    seed: 1,
    by: 'stale',
    pops: 4,
    faults: ['liars'],
    redraw: (drawn) => ({ ...manyCopies(drawn), forgeries: ['fence'], purgeMs: 700 }),
    running: ({ running }) => {
      if (running) running.store.purges.wasIssued = () => true;
    },
  },
  {
    name: 'metadata not counted: only bodies count against the memory budget',
    seed: 1,
    by: 'replicas',
    pops: 2,
    faults: [],
    redraw: ({ resources }) => ({
      storageBytes: 1 << 20,
      resources: resources.map((one) => ({ ...one, size: 50, paddingBytes: 55_000 })),
    }),
    running: ({ running }) => {
      const inventory = running?.store.replicas.catalogue.inventory;
      if (!inventory) return;
      const get = () => [...inventory].reduce((sum, { body }) => sum + (body?.length ?? 0), 0);
      Object.defineProperty(inventory, 'memoryBytes', { get });
    },
  },
  {
    name: 'provenance is not checked again after a revocation',
    seed: 1,
    by: 'replicas',
    pops: 4,
    faults: ['revoke'],
    redraw: manyCopies,
    running: ({ running }) => {
      if (running) running.store.trust.update = () => undefined;
    },
  },
  {
    name: 'stored blobs are served without verification',
    seed: 4,
    by: 'content',
    pops: 2,
    faults: ['damage'],
    redraw: ({ resources }) => ({ resources: resources.map((one) => ({ ...one, size: 70_000 + one.size })) }),
    build: (pop) => {
      pop.blobs.verifies = false;
    },
  },
  {
    name: 'all messages that carry purges are lost',
    seed: 1,
    by: 'progress',
    pops: 4,
    faults: [],
    tampering: withoutCalls('notices'),
  },
  {
    name: 'all catalogue messages are lost',
    seed: 1,
    by: 'catalogues',
    pops: 4,
    faults: [],
    tampering: withoutCalls('catalogue'),
  },
  {
    name: 'place leaked: call slots stay reserved when a connection closes',
    seed: 2,
    by: 'peers',
    pops: 3,
    faults: ['slow-peer', 'crash', 'partition'],
    redraw: () => ({ requestMs: 40, purgeMs: 500, hostileMs: 10_000 }),
    build: (_pop, network) => {
      network.leaksSlots = true;
    },
  },
  {
    name: 'lost purge ignored: a PoP trusts a database that has lost writes',
    seed: 1,
    by: 'durable',
    pops: 1,
    faults: ['lost-writes'],
    redraw: () => ({ purgeMs: 500 }),
    running: ({ running }) => {
      if (running) running.store.notices.damaged = false;
    },
  },
  {
    name: 'failing peer not skipped',
    seed: 5,
    by: 'peers',
    pops: 2,
    faults: ['slow-peer'],
    redraw: () => ({ requestMs: 40, purgeMs: 300, hostileMs: 10_000 }),
    running: ({ running }) => {
      if (running) running.puller.watchdog.skips = () => false;
    },
  },
  {
    name: 'clients wait for a silent peer',
    seed: 1,
    by: 'peers',
    pops: 2,
    faults: ['slow-peer'],
    redraw: ({ origin }) => ({ origin: { ...origin, maxMs: 60 }, purgeMs: 300, hostileMs: 10_000 }),
    running: ({ running }) => {
      if (!running) return;
      const { watchdog } = running.puller;
      const { offer } = watchdog;
      watchdog.offer = (peer, request, { signal }, site) =>
        offer.call(watchdog, peer, request, { signal }, site);
    },
  },
  {
    name: 'too many Byzantine PoPs propose absurd forecasts',
    seed: 1,
    by: 'demand',
    pops: 4,
    faults: ['liars'],
    redraw: () => ({ liars: new Set([0, 1, 2]), wild: true }),
  },
];

/** Runs seeds with a mutation, and counts those in which the expected checker detects it. */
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
