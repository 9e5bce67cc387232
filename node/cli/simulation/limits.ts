import type { EntrySummary } from '../../../protocol/core/ports/entries.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { COUNTED_PER_SECOND } from '../../../protocol/demand/sampler.ts';
import { summaryBytesMax } from '../../../protocol/demand/summary.ts';
import type { Sighting } from '../../../protocol/placement/sightings.ts';
import { idleMsOf, usesOf, withUse } from '../../../protocol/placement/use-count.ts';
import { METADATA_BYTES } from '../../../protocol/placement/utility.ts';
import { specOf } from '../../config/keys.ts';
import { trackedResources } from '../../config/tracked.ts';
import { parseSize } from '../../config/units.ts';
import { LinkedNumbers } from './eviction-order.ts';
import type { Replay } from './replay.ts';

/** Size of a file in a summary, with its share of the co-requests, bytes. */
const SUMMARY_ROW_BYTES = 44;
/** Rows that a scaled summary may save up, and the number of them that are only for files with several requests. */
const SAVED_ROWS = { max: 8, reserved: 3 };
/** Time over which the rate of hits is averaged, s. A scaled log has too few of them for a shorter one. */
const RATE_S = 1_800;

/**
 * What one PoP with default settings cannot know: it counts a limited number of files in detail, samples its hits, and lists
 * only some files in a summary. With a `scale`, the log gets that share of each limit.
 */
export class DaemonLimits {
  readonly #replay: Replay;
  readonly #scale: number;
  readonly #random = seededRandom(1);
  readonly #forget: (resource: number) => void;
  readonly #tracked: LinkedNumbers;
  /** The count in the row of each stored file. */
  readonly #rows: Uint32Array;
  #room: number;
  #hitsPerS = 0;
  #hitAt = 0;
  #summaryRows = 0;

  /** `forget` is called for a resource that is no longer tracked. */
  constructor(replay: Replay, forget: (resource: number) => void) {
    const { trace, options } = replay;
    this.#replay = replay;
    this.#scale = options.scale ?? 1;
    this.#forget = forget;
    this.#tracked = new LinkedNumbers(trace.sizes.length);
    this.#rows = new Uint32Array(trace.sizes.length);
    const history = parseSize(String(specOf('memory.history').default));
    const tracked = trackedResources(options.storage * this.#scale, history, Number.POSITIVE_INFINITY);
    this.#room = Math.ceil(tracked / this.#scale);
  }

  isTracked(resource: number): boolean {
    return this.#tracked.has(resource);
  }

  track(resource: number): void {
    if (this.isTracked(resource)) this.#tracked.delete(resource);
    else if (this.#room > 0) this.#room -= 1;
    else {
      const oldest = this.#tracked.first!;
      this.#tracked.delete(oldest);
      this.#forget(oldest);
    }
    this.#tracked.append(resource);
  }

  stored(resource: number): void {
    this.track(resource);
    this.#rows[resource] = 0;
    this.used(resource);
  }

  used(resource: number): void {
    this.#rows[resource] = withUse(this.#rows[resource]!, 1000 * this.#replay.now);
  }

  entryOf(resource: number): EntrySummary {
    const [count, now] = [this.#rows[resource]!, 1000 * this.#replay.now];
    const bytes = this.#replay.trace.sizes[resource]! + METADATA_BYTES;
    return { tag: resource, bytes, uses: usesOf(count, now), idleMs: idleMsOf(count, now) };
  }

  /** Returns the number of hits for which one stands, or 0 if it is not in the sample. */
  weighHit(): number {
    const { now } = this.#replay;
    this.#hitsPerS = this.#hitsPerS * Math.exp((this.#hitAt - now) / RATE_S) + this.#scale / RATE_S;
    this.#hitAt = now;
    const weight = Math.max(1, Math.round(this.#hitsPerS / COUNTED_PER_SECOND));
    return weight * this.#random.float() < 1 ? weight : 0;
  }

  /** Returns the files that fit into a summary, `epochs` after the last one. */
  listed(sightings: readonly Sighting[], epochs: number): readonly Sighting[] {
    const perEpoch = summaryBytesMax(this.#replay.trace.pops) / SUMMARY_ROW_BYTES / this.#scale;
    const rows = Math.min(this.#summaryRows + epochs * perEpoch, perEpoch + SAVED_ROWS.max);
    const listed =
      sightings.length + SAVED_ROWS.reserved <= rows
        ? sightings
        : sightings
            .toSorted((a, b) => b.requests - a.requests)
            .filter(({ requests }, at) => at + 1 + (requests > 1 ? 0 : SAVED_ROWS.reserved) <= rows);
    this.#summaryRows = rows - listed.length;
    return listed;
  }
}
