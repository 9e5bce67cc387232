import { isInFuture } from '../../protocol/core/clock-steps.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Streams } from '../../protocol/core/ports/streams.ts';
import { atMost, forEachOf } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { TokenBucket } from '../../protocol/core/token-bucket.ts';
import type { PurgeSet } from '../../protocol/purge/invalidation/purge-set.ts';
import {
  LOGGED_WRITES,
  type ReportedWrite,
  WRITES_PROTOCOL,
  WriteLog,
} from '../../protocol/purge/invalidation/write-log.ts';
import type { Audience } from '../../protocol/sites/audience.ts';
import type { ReplicaStore } from '../services/storage/replicas.ts';
import type { MissedWrites } from './missed-writes.ts';

const CALL_DEADLINE_MS = 10_000;
/** Rate at which the writes of one peer may concern stored responses, so that it cannot empty the store at once. */
const STORED_RATE = { perSecond: 1_000, burst: 50_000 };
/** Concurrent reads and deletions, which share their fsyncs. */
const READS_MAX = 64;

export interface WriteReportsDeps extends Pick<World, 'clock' | 'demand' | 'metrics'> {
  readonly missedWrites?: MissedWrites | undefined;
  readonly purges: PurgeSet;
  readonly index: ReplicaStore;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly audience: Pick<Audience, 'allows'>;
  /** The other PoPs that may be serving. */
  members(): readonly PopId[];
}

/** Issues a purge for a write if the limits allow it now. Never rejects. */
type TryPurge = (write: Omit<ReportedWrite, 'ageMs'>) => Promise<void> | undefined;

/** Exchanges the writes that got no purge; see `protocol/purge/invalidation/write-log.ts`. Part of `WritePurger`. */
export class WriteReports {
  readonly #deps: WriteReportsDeps;
  readonly #tryPurge: TryPurge;
  readonly #log = new WriteLog();
  readonly #limit: Limit;
  readonly #sending = new Map<PopId, Promise<void>>();
  readonly #budgets = new Map<PopId, TokenBucket>();

  constructor(deps: WriteReportsDeps, tryPurge: TryPurge) {
    this.#deps = deps;
    this.#tryPurge = tryPurge;
    this.#limit = declareLimit(deps.metrics, 'peer.writes', {
      max: LOGGED_WRITES,
      used: () => this.#log.size,
    });
    deps.streams.handle(WRITES_PROTOCOL, (from, writes) => this.#received(from, writes));
    // A child that has joined the fetch after the write takes its own copy for a newer one.
    deps.index.onRefusal = ({ site, key16, requestedAt }) => {
      if (deps.purges.writes.isReportedAfter(key16, requestedAt)) void tryPurge({ site, key16, soft: true });
    };
  }

  get isIdle(): boolean {
    return this.#log.size === 0;
  }

  /** Whether a report would reach every member now. */
  get reachesAll(): boolean {
    const { peers, streams, members } = this.#deps;
    const connected = peers.connected();
    return members().every((pop) => connected.includes(pop) && streams.speaks(pop, WRITES_PROTOCOL));
  }

  add(write: Omit<ReportedWrite, 'ageMs'>): void {
    this.#log.add({ ...write, at: this.#deps.clock.monotonic() });
  }

  /** Tells the connected peers what they have not heard yet. */
  send(): void {
    const { peers, members } = this.#deps;
    const lost = this.#log.flush(members());
    if (lost > 0) this.#limit.reject(lost);
    for (const peer of peers.connected())
      if (!this.#sending.has(peer))
        this.#sending.set(
          peer,
          this.#sendTo(peer).finally(() => this.#sending.delete(peer)),
        );
  }

  /** Resolves when the connected peers have heard of all writes so far, or after `withinMs`. Never rejects. */
  async flush(withinMs: number): Promise<void> {
    if (this.isIdle) return;
    this.send();
    await atMost(this.#deps.clock, withinMs, Promise.all(this.#sending.values()));
  }

  async #sendTo(peer: PopId): Promise<void> {
    const { clock, streams, audience, metrics } = this.#deps;
    try {
      for (;;) {
        const { writes, told } = this.#log.next(peer, clock.monotonic());
        if (writes.length === 0) return;
        const allowed = writes.filter(({ site }) => audience.allows(site, peer));
        const isWanted = allowed.length > 0 && streams.speaks(peer, WRITES_PROTOCOL);
        if (
          isWanted &&
          !(await streams.call(peer, WRITES_PROTOCOL, allowed, { deadlineMs: CALL_DEADLINE_MS }))
        )
          return;
        told();
      }
    } catch (error) {
      metrics.count('purge_call_failures_total', { code: codeOf(error) });
    }
  }

  async #received(from: PopId, writes: readonly ReportedWrite[]): Promise<boolean> {
    const { clock, demand, peers, purges, index } = this.#deps;
    const sentAt = demand.now() - (demand.speed * (peers.roundTripMs(from, 'without-stalls') ?? 0)) / 2;
    const timeOf = ({ ageMs }: ReportedWrite) => sentAt - demand.speed * ageMs;
    for (const write of writes) purges.writes.reported(write.key16, timeOf(write));
    for (const { key16 } of writes) this.#deps.missedWrites?.add(key16);
    await index.listed;
    const stored = writes.filter(({ key16 }) => index.catalogue.has(key16));
    const budget = this.#budgets.get(from) ?? new TokenBucket(STORED_RATE, clock.monotonic());
    this.#budgets.set(from, budget);
    if (!budget.take(clock.monotonic(), stored.length)) return false;
    await forEachOf(stored, READS_MAX, (write) => this.#end(write, timeOf(write)));
    return true;
  }

  /** Ends the responses from before a write. A purge is better than deleting them: it reaches slices, fronts and absent PoPs. */
  async #end(write: ReportedWrite, at: number): Promise<void> {
    const { index } = this.#deps;
    const loaded = await index.load(write.key16, true);
    const older = loaded.filter(
      ({ site, requestedAt }) =>
        site === write.site && (requestedAt < at || isInFuture(requestedAt, this.#deps.demand.now())),
    );
    if (older.length === 0) return;
    const purging = this.#tryPurge(write);
    await purging;
    for (const replica of older)
      if (!purging || index.validity(replica) === 'valid') await index.drop(replica.key16, replica.variant);
  }
}
