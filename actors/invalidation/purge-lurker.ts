import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { PurgeGeneration } from '../../protocol/purge/invalidation/generation.ts';
import type { PurgeSet } from '../../protocol/purge/invalidation/purge-set.ts';
import type { ReplicaStore } from '../services/storage/replicas.ts';
import type { PurgeArchive } from './purge-archive.ts';

/** The lurker rests this many times as long as it has worked, unless it is urgent. */
const REST_FACTOR = 9;
/** Pause after a failure, real ms. */
const RETRY_MS = 30_000;
/** Number of replicas in memory that are checked between two rests. */
const STEP_REPLICAS = 200;

export interface PurgeLurkerDeps {
  readonly purges: PurgeSet;
  readonly archive: PurgeArchive;
  readonly index: ReplicaStore;
}

/** Applies old purges to all stored responses, so that they can be forgotten. Part of the actor for notices. */
export class PurgeLurker {
  readonly #deps: PurgeLurkerDeps;
  readonly #world: Pick<World, 'clock' | 'log' | 'metrics'>;
  readonly #limit: Limit;
  /** When the next pass may begin, monotonic ms. Infinite during a pass. */
  #nextAt = Number.NEGATIVE_INFINITY;
  #restedAt = 0;
  #isClosed = false;

  constructor(deps: PurgeLurkerDeps, world: Pick<World, 'clock' | 'log' | 'metrics'>) {
    const { purges } = deps;
    this.#deps = deps;
    this.#world = world;
    this.#limit = declareLimit(world.metrics, 'purge.memory', {
      max: purges.capacity,
      used: () => purges.batched,
    });
  }

  /** Begins a pass if one is due. Call it once per second. Never rejects. */
  async tick(): Promise<void> {
    const { purges } = this.#deps;
    const { clock, log } = this.#world;
    if (purges.isFull) this.#limit.reject();
    const generations = clock.monotonic() < this.#nextAt ? [] : purges.closeOldest();
    if (generations.length === 0) return;
    this.#nextAt = Number.POSITIVE_INFINITY;
    try {
      await this.#pass(generations);
      this.#nextAt = clock.monotonic();
    } catch (error) {
      if (!this.#isClosed) log.warn('old purges could not be applied to the disk', { code: codeOf(error) });
      this.#nextAt = clock.monotonic() + RETRY_MS;
    }
  }

  async #pass(generations: readonly PurgeGeneration[]): Promise<void> {
    const { purges, archive, index } = this.#deps;
    const { clock, log } = this.#world;
    const startedAt = clock.monotonic();
    this.#restedAt = startedAt;
    let deleted = 0;
    for await (const count of index.deleteWhere((replica) => purges.isPurgedBy(generations, replica))) {
      deleted += count;
      await this.#rest();
    }
    // Check each replica in memory while the purges are still known; it caches the result. Once they are forgotten, an
    // unchecked replica counts as `gone`.
    for (const [at, held] of [...index.catalogue.inventory].entries()) {
      index.validity(held);
      if (at % STEP_REPLICAS === 0) await this.#rest();
    }
    // `#rest` throws at shutdown. The scan may then have ended early, so the purges must not be forgotten.
    await this.#rest();
    await archive.forget(generations);
    const seconds = Math.round((clock.monotonic() - startedAt) / 1_000);
    if (deleted > 0 && generations.some(({ gaps }) => gaps.length > 0)) {
      archive.lostResponses += deleted;
      log.warn('missed purges are no longer kept, so all responses of their sites were deleted', { deleted });
    } else log.info('old purges are applied to the disk', { deleted, seconds });
  }

  /** Throws `CANCELLED` once the lurker is closed. */
  async #rest(): Promise<void> {
    const { clock } = this.#world;
    const { purges } = this.#deps;
    const isUrgent = purges.hasGap || purges.batched > 0.75 * purges.capacity;
    await sleep(clock, isUrgent ? 0 : Math.min(1_000, REST_FACTOR * (clock.monotonic() - this.#restedAt)));
    if (this.#isClosed) throw new PresageError('CANCELLED');
    this.#restedAt = clock.monotonic();
  }

  close(): void {
    this.#isClosed = true;
  }
}
