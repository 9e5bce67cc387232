import { BoundedMap } from '../bounded-map.ts';
import type { PopId, SiteId } from '../ids.ts';

/** Weight of the newest fetch in the moving averages. */
const STEP = 0.1;
/** Minimum body size for measuring the transfer rate, bytes. Shorter bodies arrive together with the header. */
const RATED_BYTES_MIN = 64 * 1024;
const SOURCES_MAX = 4_096;

/** Moving averages of one source, ms; undefined until there is a measurement. */
interface SourceTimes {
  readonly firstByteMs?: number;
  /** Transfer time per byte. */
  readonly byteMs?: number;
}

/** How fast this PoP receives content from each other PoP and from the origin of each site. */
export class FetchTimes {
  readonly #sources = new BoundedMap<PopId | SiteId, SourceTimes>(SOURCES_MAX);

  of(source: PopId | SiteId): SourceTimes {
    return this.#sources.get(source) ?? {};
  }

  /** Records the time from a request to the first byte of the response, ms. */
  firstByte(source: PopId | SiteId, ms: number): void {
    const before = this.of(source);
    this.#sources.set(source, { ...before, firstByteMs: mean(before.firstByteMs, ms) });
  }

  /** Records the time from the first byte to the last one, ms. */
  transfer(source: PopId | SiteId, bytes: number, ms: number): void {
    const before = this.of(source);
    if (bytes >= RATED_BYTES_MIN)
      this.#sources.set(source, { ...before, byteMs: mean(before.byteMs, ms / bytes) });
  }
}

const mean = (before: number | undefined, newest: number): number =>
  before === undefined ? newest : before + STEP * (newest - before);
