import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { Key16 } from '../../protocol/core/ids.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Replica, ReplicaSource } from '../../protocol/core/replica.ts';
import type { Part, ReplicationRequest } from '../../protocol/placement/replica-utility.ts';
import { Bandwidth } from '../../protocol/replication/bandwidth.ts';
import { INLINE_BYTES } from '../../protocol/replication/messages.ts';
import type { Name } from '../../protocol/sites/resources.ts';
import type { ActorContext } from '../kernel/actor.ts';

/** How a replication ended, as `explain` and `mirror_outcomes_total` show it. */
export type ReplicationResult =
  | 'mirrored'
  /** A client requested the resource before its replication began. */
  | 'left-to-client'
  | 'name-unknown'
  | 'not-storable'
  | 'failed';

export type Unreplicated = Exclude<ReplicationResult, 'mirrored'>;

/** Resolves when `bytes` more may be received. */
export type ReplicationPace = (bytes: number) => Promise<void>;
export type Fetch = (pace: ReplicationPace) => Promise<Replica | ReplicationResult>;

export interface ReplicationQueueDeps
  extends Pick<ActorContext<never>, 'pipe'>,
    Pick<World, 'clock' | 'events' | 'metrics'> {
  /** Bandwidth limit for replication. */
  readonly bytesPerSecond: number;
  /** Whether a replication of this kind has nothing left to fetch. */
  isStored(key16: Key16, kind: ReplicationRequest['kind']): boolean;
  /** Looks up the name of a resource, at other PoPs if necessary. */
  nameOf(key16: Key16): Promise<Name | undefined>;
  /** Fetches a resource into the store, as for a client. Awaits `pace` before it receives more. */
  fetch(
    key16: Key16,
    name: Name & Partial<Pick<Part, 'isLocal'>>,
    source: ReplicaSource,
    pace: ReplicationPace,
    request: ReplicationRequest,
  ): Promise<Replica | 'left-to-client' | undefined>;
  /** Called once for each request that was added; without an outcome if it was not tried. */
  finished(request: ReplicationRequest, outcome: Replica | Unreplicated | undefined): void;
}

/** Maximum concurrent replications: enough to hide round trips, few enough to leave the event loop to clients. */
const ACTIVE_MAX = 8;
/** Maximum concurrent replications of small responses, which are requested in batches. */
const ACTIVE_SMALL_MAX = 256;
const WAITING_MAX = 20_000;
/** Time after which a failed replication may be tried again, real ms. */
const RETRY_MS = 30_000;
/** Retry delay for an uncacheable response, real ms. That rarely changes, but an announced file may yet be published. */
const RETRY_NOT_STORABLE_MS = 3_600_000;
const RESULTS_MAX = 20_000;

/** Returns the source that is recorded in a proactive replica. */
export const sourceOf = ({ kind }: Pick<ReplicationRequest, 'kind'>): 'plan' | 'speculative' =>
  kind === 'burst' ? 'speculative' : 'plan';

/** Runs the requested replications, the most valuable first, within the bandwidth that clients leave. */
export class ReplicationQueue {
  readonly #deps: ReplicationQueueDeps;
  /** The fetches in progress use it without a message, because they must outlive a restart of the replicator. */
  readonly #bandwidth: Bandwidth;
  readonly #waiting = new Map<Key16, ReplicationRequest>();
  readonly #failedAt = new BoundedMap<Key16, number>(RESULTS_MAX);
  readonly #results = new BoundedMap<Key16, ReplicationResult>(RESULTS_MAX);
  readonly #limit: Limit;
  #active = 0;

  constructor(deps: ReplicationQueueDeps) {
    this.#deps = deps;
    this.#limit = declareLimit(deps.metrics, 'replication.queue', {
      max: WAITING_MAX,
      used: () => this.#waiting.size,
    });
    this.#bandwidth = new Bandwidth({ bytesPerSecond: deps.bytesPerSecond }, deps.clock.monotonic());
  }

  get active(): number {
    return this.#active;
  }

  /** How the last replication of a resource ended. */
  resultOf(key16: Key16): ReplicationResult | undefined {
    return this.#results.get(key16);
  }

  /** Whether a replication of the resource failed too recently to try again. */
  isBackingOff({ key16, kind }: Pick<ReplicationRequest, 'key16' | 'kind'>): boolean {
    const isLasting = this.resultOf(key16) === 'not-storable' && kind !== 'announcement';
    const failedAt = this.#failedAt.get(key16) ?? Number.NEGATIVE_INFINITY;
    return this.#deps.clock.monotonic() < failedAt + (isLasting ? RETRY_NOT_STORABLE_MS : RETRY_MS);
  }

  add(requests: readonly ReplicationRequest[]): void {
    for (const request of requests) {
      // Skip the backoff if the last attempt lacked the URL, because a request sequence (`trails`) carries it.
      const isNamedNow = request.kind === 'trails' && this.resultOf(request.key16) === 'name-unknown';
      const isTooEarly = !isNamedNow && this.isBackingOff(request);
      const isFull = this.#waiting.size >= WAITING_MAX;
      if (isFull) this.#limit.reject();
      if (isTooEarly || isFull) this.#deps.finished(request, undefined);
      else this.#waiting.set(request.key16, request);
    }
    this.#advance();
  }

  /** Reduces the bandwidth by the share that clients use, 0 … 1. */
  yieldTo(clientShare: number): void {
    this.#bandwidth.yieldTo(clientShare, this.#deps.clock.monotonic());
  }

  /** Applies the charter's budget for the current hour, bytes per second. */
  limitTo(budget: number): void {
    this.#bandwidth.limitTo(budget, this.#deps.clock.monotonic());
  }

  /** Takes bandwidth for a replication that is not in this queue. See `Bandwidth.take`. */
  take(bytes: number): number {
    return this.#bandwidth.take(bytes, this.#deps.clock.monotonic());
  }

  /** Drops the queued requests. Replications in progress continue. */
  clear(): void {
    const waiting = [...this.#waiting.values()];
    this.#waiting.clear();
    for (const request of waiting) this.#deps.finished(request, undefined);
  }

  /** Replicates immediately, for callers that have a queue of their own. It shares the bandwidth and the records. */
  run(request: ReplicationRequest, fetch: Fetch, ended?: (result: ReplicationResult) => void): void {
    const { metrics, pipe } = this.#deps;
    this.#active += 1;
    const replication = fetch((bytes) => this.#pace(bytes)).catch((error: unknown): ReplicationResult => {
      if (codeOf(error) === 'CONTENT_UNCACHEABLE') return 'not-storable';
      metrics.count('pull_failures_total', { code: codeOf(error) });
      return 'failed';
    });
    pipe(replication, (copied) => {
      this.#active -= 1;
      const result = this.#record(request, copied);
      ended?.(result);
      this.#advance();
    });
  }

  #advance(): void {
    for (;;) {
      const next = this.#mostValuable();
      const isSmall = next !== undefined && next.size <= INLINE_BYTES;
      if (!next || this.#active >= (isSmall ? ACTIVE_SMALL_MAX : ACTIVE_MAX)) return;
      this.#waiting.delete(next.key16);
      this.run(next, (pace) => this.#fetch(next, pace));
    }
  }

  /** Scans instead of sorting, because thousands may be queued and usually only one can start. */
  #mostValuable(): ReplicationRequest | undefined {
    let best: ReplicationRequest | undefined;
    for (const request of this.#waiting.values()) if (!best || request.value > best.value) best = request;
    return best;
  }

  #record(request: ReplicationRequest, copied: Replica | ReplicationResult): ReplicationResult {
    const { clock, metrics, events, finished } = this.#deps;
    const { key16 } = request;
    const source = sourceOf(request);
    const outcome = typeof copied === 'string' ? copied : 'mirrored';
    this.#results.set(key16, outcome);
    metrics.count('mirror_outcomes_total', { outcome, source });
    finished(request, copied === 'mirrored' ? undefined : copied);
    if (outcome === 'mirrored' || outcome === 'left-to-client') return outcome;
    this.#failedAt.set(key16, clock.monotonic());
    events.emit('mirror-failed', { key16, outcome, source });
    return outcome;
  }

  async #fetch(request: ReplicationRequest, pace: ReplicationPace): Promise<Replica | ReplicationResult> {
    const { isStored, nameOf, fetch } = this.#deps;
    const { key16 } = request;
    if (isStored(key16, request.kind)) return 'left-to-client';
    const name: Name | undefined = request.part ?? request.file ?? (await nameOf(key16));
    if (!name) return 'name-unknown';
    const source = sourceOf(request);
    const { fileBytes } = this.#bandwidth;
    if (fileBytes > 0) await pace(fileBytes);
    const replica = await fetch(key16, name, source, pace, request);
    if (typeof replica !== 'object') return replica ?? 'not-storable';
    return replica.source === source ? replica : 'left-to-client';
  }

  async #pace(bytes: number): Promise<void> {
    for (let ms = this.take(bytes); ms !== 0; ms = this.take(bytes)) await sleep(this.#deps.clock, ms);
  }
}
