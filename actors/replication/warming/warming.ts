import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Key16, PopId, SiteId } from '../../../protocol/core/ids.ts';
import type { Clock, DemandClock } from '../../../protocol/core/ports/clock.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import { sleep as delay } from '../../../protocol/core/ports/waiting.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { OriginPace } from '../../../protocol/placement/origin-pace.ts';
import type { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import type { WarmOrder } from '../../../protocol/placement/replica-warming.ts';
import { PULLS_MAX } from '../../../protocol/placement/warming.ts';
import type { Audience } from '../../../protocol/sites/audience.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { begin, type Steps, wait } from '../../kernel/steps.ts';
import type { ReplicaStore } from '../../services/storage/replicas.ts';
import type { Fetch, ReplicationPace, ReplicationResult } from '../replication-queue.ts';

/** How the origin has responded to a warming request. */
export interface OriginReply {
  readonly status: number;
  readonly firstByteMs: number;
}

/** Where warming gets responses. */
export interface WarmingSources {
  /** Returns the pace that all background requests to the origin of a site share. */
  paceOf(site: Site): OriginPace;
  /** Fetches a variant from a peer or the origin. Returns `undefined` unless the response can be reused. */
  copy(
    site: Site,
    name: Pick<Replica, 'key' | 'key16'>,
    options: {
      source: 'plan';
      pace: ReplicationPace;
      bytes: number;
      variant: string;
      clientHeaders: Replica['clientHeaders'];
      responded(reply: OriginReply): void;
    },
  ): Promise<Replica | undefined>;
  /** Pulls a replica from its holders into the store, and never asks the origin. */
  pull(
    request: { key16: Key16; source: Replica['source']; pace?: ReplicationPace; variant?: string },
    holders: readonly PopId[],
  ): Promise<Replica | undefined>;
  /** Returns the lifetime of a response, ms, or 0 if only a client may request it again. */
  repeatableMs(site: Site, replica: Replica): number;
  /** Returns the headers of clients with which a response is requested again. */
  clientHeadersOf(replica: Replica): Replica['clientHeaders'];
}

/** What the warming after a purge and that of a new PoP need. */
export interface WarmingDeps {
  readonly demand: DemandClock;
  readonly peers: Peers;
  readonly audience: Audience;
  readonly streams: Streams;
  readonly replicas: ReplicaStore;
  readonly utility: ReplicaUtility;
  /** Lets the replicator carry out an order with `fetch`, unless the resource is already being replicated. */
  replicateWith(order: WarmOrder, fetch: Fetch): Promise<ReplicationResult>;
  readonly replication: WarmingSources;
  sites(): readonly Site[];
  /** Returns a site, unless it has switched warming off or this PoP gets none of its clients. */
  warmedSite(id: SiteId): Site | undefined;
  /** Whether this PoP has all purges of at least one peer. */
  isReconciled(): boolean;
}

/** The progress of a warming. */
export interface WarmingProgress {
  /** Resources that were chosen, and those of them whose turn is over. */
  readonly files: number;
  readonly doneFiles: number;
  readonly bytes: number;
  readonly doneBytes: number;
}

export const NO_PROGRESS: WarmingProgress = { files: 0, doneFiles: 0, bytes: 0, doneBytes: 0 };

export const withChosen = (progress: WarmingProgress, orders: readonly WarmOrder[]): WarmingProgress => ({
  ...progress,
  files: progress.files + orders.length,
  bytes: orders.reduce((sum, { size }) => sum + size, progress.bytes),
});

export const withDone = (progress: WarmingProgress, { size }: WarmOrder): WarmingProgress => ({
  ...progress,
  doneFiles: progress.doneFiles + 1,
  doneBytes: progress.doneBytes + size,
});

export const holdersOf = ({ replicas, peers }: WarmingDeps, key16: Key16) =>
  replicas.holders(key16, peers.connected());

/** Pulls a resource from the PoPs that store it, and never from the origin. */
export const replicateFromPeers = (
  deps: WarmingDeps,
  order: WarmOrder,
  variant?: string,
): Promise<ReplicationResult> =>
  deps.replicateWith(order, async (pace) => {
    const { key16 } = order;
    const pull = { key16, source: 'plan', pace, ...(variant !== undefined && { variant }) } as const;
    return (await deps.replication.pull(pull, holdersOf(deps, key16))) ?? 'failed';
  });

export const sleep = (clock: Clock, ms: number): Steps => wait(delay(clock, ms));

/** Attempts per resource, and the pause between them, real ms. A busy peer may be skipped for a while. */
const ROUNDS_MAX = 3;
const RETRY_MS = 3_000;

/** Pulls resources from peers, several at a time. `observer` learns when each is tried, and when its turn is over. */
export function* pullAll(
  deps: WarmingDeps,
  context: Pick<ActorContext<never>, 'clock' | 'pipe'>,
  orders: readonly WarmOrder[],
  observer?: Record<'begun' | 'done', (order: WarmOrder) => void>,
): Steps {
  /** Takes one order after the other from `waiting`, which several calls share. Returns those to repeat. */
  function* pull(waiting: Iterable<WarmOrder>, mayRepeat: boolean): Steps<WarmOrder[]> {
    const failed: WarmOrder[] = [];
    for (const order of waiting) {
      observer?.begun(order);
      const result = deps.replicas.catalogue.has(order.key16)
        ? undefined
        : yield* wait(replicateFromPeers(deps, order));
      if (result === 'failed' && mayRepeat) failed.push(order);
      else observer?.done(order);
    }
    return failed;
  }
  let left = orders;
  for (let round = 1; left.length > 0; round += 1) {
    if (round > 1) yield* sleep(context.clock, RETRY_MS);
    const waiting = left.values();
    const pulls = Array.from({ length: PULLS_MAX }, () => begin(context, pull(waiting, round < ROUNDS_MAX)));
    left = (yield* wait(Promise.all(pulls))).flat();
  }
}
