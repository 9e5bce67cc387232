import { codeOf } from '../../protocol/core/errors.ts';
import type { Database, Table, TableWrite } from '../../protocol/core/ports/database.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import {
  decodePurge,
  encodePurge,
  type Purge,
  type PurgeTarget,
} from '../../protocol/purge/invalidation/purge.ts';
import type { PurgeSet } from '../../protocol/purge/invalidation/purge-set.ts';
import type { Acknowledged } from '../../protocol/purge/notices/acknowledgments.ts';

// Purges above the budget. An editor deletes 40 posts, and the CMS purges `/category/` for each. Peers accept only one such
// purge a second, and plugins do not repeat a refused one. So it waits here, and its repetitions join it.
//
// - A waiting purge is in effect on this PoP at once, and on disk before its caller gets a reply.
// - A repetition joins only a purge without a number. A response from between the two could carry that number in its fence.
// - A hard purge wins over a soft one.
//
// The purges for the writes of clients wait for lower limits, in `write-purger.ts`. They are only *kept* on disk here. After
// a crash they join the queue, because the old responses would otherwise be valid again.

/** Number of waiting purges from which a further one is widened to its whole site. */
const WAITING_MAX = 65_536;
const TICK_MS = 250;
/** Number of purges that are signed, written and sent together: the most that Fastly takes in one request. */
export const PURGES_PER_WRITE = 256;

export interface PurgeQueueDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  readonly database: Database;
  readonly purges: PurgeSet;
  /** Resolves when the peers have replied, or are late. */
  issue(bodies: readonly Purge[]): Promise<Acknowledged>;
  /** Called when a purge that must wait has taken effect here. */
  applied(purge: Purge): void;
}

interface WaitingPurge {
  readonly purge: Purge;
  readonly issued: PromiseWithResolvers<Acknowledged>;
  isIssuing: boolean;
}

export class PurgeQueue {
  readonly #deps: PurgeQueueDeps;
  readonly #table: Table<Purge>;
  readonly #limit: Limit;
  /** By scope, oldest first. */
  readonly #waiting = new Map<string, WaitingPurge>();
  readonly #kept = new Map<string, Purge>();
  readonly #unsaved = new Set<string>();
  #saving: Promise<unknown> = Promise.resolve();
  #cancelTick: (() => void) | undefined;
  #isRunning = false;

  private constructor(deps: PurgeQueueDeps) {
    this.#deps = deps;
    this.#table = deps.database.table({ name: 'waitingPurges', encode: encodePurge, decode: decodePurge });
    this.#limit = declareLimit(deps.metrics, 'purge.waiting', {
      max: WAITING_MAX,
      used: () => this.#waiting.size,
    });
  }

  /** Puts the purges into effect that an earlier run has left. Call it before anything is served. */
  static async open(deps: PurgeQueueDeps): Promise<PurgeQueue> {
    const queue = new PurgeQueue(deps);
    for await (const [, purge] of queue.#table.entries()) void queue.#join(purge);
    return queue;
  }

  start(): void {
    this.#isRunning = true;
    this.#tickSoon();
  }

  async close(): Promise<void> {
    this.#isRunning = false;
    this.#cancelTick?.();
    await this.#saving;
  }

  /** Whether the caller may issue a purge now. It must otherwise `add` it. The last of the budget is for those that wait. */
  admits(purge: Purge): boolean {
    const { purges, clock } = this.#deps;
    return (
      !this.#waiting.has(purge.target.scope) &&
      purges.reserve(purge, clock.now(), Math.min(1, this.#waiting.size))
    );
  }

  /** Resolves when the purge has been issued, and never rejects. `save` makes it durable before that. */
  add({ target, soft }: Purge, wholeSite: PurgeTarget = target): Promise<Acknowledged> {
    const hasRoom = this.#waiting.size < WAITING_MAX || this.#waiting.has(target.scope);
    if (!hasRoom) this.#limit.reject();
    const purge = { target: hasRoom ? target : wholeSite, soft };
    const issued = this.#join(purge);
    this.#unsaved.add(purge.target.scope);
    this.#deps.applied(purge);
    this.#tickSoon();
    return issued;
  }

  /** Keeps purges on disk for the next start. Resolves to whether that has worked. If not, the next `save` tries again. */
  keep(purges: readonly Purge[]): Promise<boolean> {
    for (const { target, soft } of purges) {
      if (this.#kept.get(target.scope)?.soft === soft) continue;
      this.#kept.set(target.scope, { target, soft });
      this.#unsaved.add(target.scope);
    }
    return this.save().then(
      () => true,
      () => false,
    );
  }

  /** Like `keep`, but drops the purges that were kept before. */
  keepOnly(purges: readonly Purge[]): Promise<boolean> {
    const scopes = new Set(purges.map(({ target }) => target.scope));
    for (const scope of this.#kept.keys())
      if (!scopes.has(scope) && this.#kept.delete(scope)) this.#unsaved.add(scope);
    return this.keep(purges);
  }

  /** Resolves when all waiting purges are on disk. Throws `STORE_*`. */
  save(): Promise<void> {
    const saved = this.#saving.then(() => this.#write());
    this.#saving = saved.catch(() => undefined);
    return saved;
  }

  #join({ target, soft }: Purge): Promise<Acknowledged> {
    const earlier = this.#waiting.get(target.scope);
    const purge = { target, soft: soft && earlier?.purge.soft !== false };
    const issued = earlier && !earlier.isIssuing ? earlier.issued : Promise.withResolvers<Acknowledged>();
    // Resolve the earlier purge with this one too, in case the attempt to issue it fails.
    if (earlier?.isIssuing) void issued.promise.then(earlier.issued.resolve);
    this.#waiting.set(target.scope, { purge, issued, isIssuing: false });
    this.#deps.purges.applyUnnumbered(purge);
    return issued.promise;
  }

  async #write(): Promise<void> {
    const writes = [...this.#unsaved].map((key): TableWrite<Purge> => {
      const kept = this.#kept.get(key);
      const value = kept?.soft === false ? kept : (this.#waiting.get(key)?.purge ?? kept);
      return value ? { type: 'put', key, value } : { type: 'del', key };
    });
    this.#unsaved.clear();
    try {
      if (writes.length > 0) await this.#table.batch(writes, { sync: true });
    } catch (error) {
      for (const { key } of writes) this.#unsaved.add(key);
      throw error;
    }
  }

  #tickSoon(): void {
    if (!this.#isRunning || this.#waiting.size === 0) return;
    this.#cancelTick ??= this.#deps.clock.after(TICK_MS, () => {
      this.#cancelTick = undefined;
      void this.#issueDue();
      this.#tickSoon();
    });
  }

  async #issueDue(): Promise<void> {
    const { purges, clock, issue, log } = this.#deps;
    const now = clock.now();
    const due: WaitingPurge[] = [];
    for (const one of this.#waiting.values()) {
      if (one.isIssuing || !purges.reserve(one.purge, now)) continue;
      one.isIssuing = true;
      if (due.push(one) === PURGES_PER_WRITE) break;
    }
    if (due.length === 0) return;
    try {
      const result = await issue(due.map(({ purge }) => purge));
      for (const one of due) {
        const { scope } = one.purge.target;
        if (this.#waiting.get(scope) === one) this.#waiting.delete(scope);
        this.#unsaved.add(scope);
        one.issued.resolve(result);
      }
      await this.save();
    } catch (error) {
      for (const one of due) one.isIssuing = false;
      log.debug('waiting purges were not issued yet', { code: codeOf(error) });
    }
  }
}
