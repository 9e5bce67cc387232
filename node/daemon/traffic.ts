import type { Events } from '../../protocol/core/ports/events.ts';
import type { ReplicaUtility } from '../../protocol/placement/replica-utility.ts';
import type { ServedRequest } from '../http/cache/observation.ts';
import { isFromStore } from '../http/cache/source.ts';

/** Seconds over which the rate is averaged. */
const RATE_SECONDS = 60;

/** Requests for resources since the start: where their misses went, and what replication has saved. */
export class Traffic {
  readonly #perSecond = new Float64Array(RATE_SECONDS);
  readonly #utility: Pick<ReplicaUtility, 'missMs'>;
  readonly #events: Events;
  #second = 0;
  peerFills = 0;
  originFills = 0;
  mirroredHits = 0;
  /** Estimate of the waiting time that first hits on proactive replicas saved, real ms. */
  savedMs = 0;
  /** Estimate of the bytes that a cache without replication and peers would have fetched from origins. */
  plainOriginBytes = 0;

  constructor(utility: Pick<ReplicaUtility, 'missMs'>, events: Events) {
    this.#events = events;
    this.#utility = utility;
  }

  /** @param nowMs monotonic */
  count({ hit, mirrored, bytes, waitMs, key16, site, count = 1 }: ServedRequest, nowMs: number): void {
    this.#advance(nowMs);
    const slot = this.#second % RATE_SECONDS;
    this.#perSecond[slot] = (this.#perSecond[slot] ?? 0) + count;
    const isHit = isFromStore(hit);
    if (hit === 'peer') this.peerFills += 1;
    else if (!isHit) this.originFills += count;
    if (mirrored || !isHit) this.plainOriginBytes += count * bytes;
    if (mirrored && hit === 'hit') {
      this.mirroredHits += 1;
      const missMs = this.#utility.missMs(key16, site.id);
      this.savedMs += Math.max(0, missMs - waitMs);
      this.#events.emit('mirror-used', { key16, waitMs, missMs });
    }
  }

  /** Returns the requests per second over the last minute. */
  rate(nowMs: number): number {
    this.#advance(nowMs);
    return this.#perSecond.reduce((sum, count) => sum + count, 0) / RATE_SECONDS;
  }

  #advance(nowMs: number): void {
    const second = Math.floor(nowMs / 1000);
    const passed = Math.min(RATE_SECONDS, second - this.#second);
    for (let step = 1; step <= passed; step += 1) this.#perSecond[(this.#second + step) % RATE_SECONDS] = 0;
    if (passed > 0) this.#second = second;
  }
}
