import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Resolved } from '../admission/request.ts';

/** Maximum number of playlists that are followed per site. */
const FOLLOWED_MAX = 64;
/** Bounds for the update interval that a playlist states, real ms. */
const UPDATE_MIN_MS = 1_000;
const UPDATE_MAX_MS = 20_000;
/** Minimum interval between two checks of a playlist, real ms. */
const CHECK_MIN_MS = 250;
/** Number of updates without a client's request after which a playlist is no longer followed. */
const IDLE_UPDATES = 3;

/** Checks a playlist. Returns the real ms until the next check, or undefined if it is not live. Must not reject. */
type Check = (resolved: Resolved) => Promise<number | undefined>;

interface Followed {
  readonly resolved: Resolved;
  readonly updateMs: number;
  /** Monotonic time after which the playlist is no longer followed, ms. */
  idleAt: number;
  cancel?: () => void;
}

/** Checks live playlists for new segments, for as long as clients of this PoP request them. */
export class LivePlaylists {
  readonly #clock: Clock;
  readonly #check: Check;
  readonly #followed = new Map<Key16, Followed>();
  #isClosed = false;

  constructor(clock: Clock, check: Check) {
    this.#clock = clock;
    this.#check = check;
  }

  /** Records a client's request for a playlist that states to grow every `statedMs`. */
  watch(resolved: Resolved, statedMs: number): void {
    const updateMs = Math.min(UPDATE_MAX_MS, Math.max(UPDATE_MIN_MS, statedMs));
    const idleAt = this.#clock.monotonic() + IDLE_UPDATES * updateMs;
    const known = this.#followed.get(resolved.key16);
    if (known) {
      known.idleAt = idleAt;
      return;
    }
    const ofSite = [...this.#followed.values()].filter(
      (other) => other.resolved.site.id === resolved.site.id,
    );
    if (ofSite.length >= FOLLOWED_MAX) return;
    // A query may be unique to one request, so such a URL is checked only if a client requests it again.
    const followed = { resolved, updateMs, idleAt: resolved.hasQuery ? 0 : idleAt };
    this.#followed.set(resolved.key16, followed);
    this.#schedule(followed, resolved.hasQuery ? IDLE_UPDATES * updateMs : CHECK_MIN_MS);
  }

  close(): void {
    this.#isClosed = true;
    for (const { cancel } of this.#followed.values()) cancel?.();
  }

  #schedule(followed: Followed, delayMs: number): void {
    if (this.#isClosed) return;
    const { resolved, updateMs } = followed;
    followed.cancel = this.#clock.after(delayMs, async () => {
      const startedAt = this.#clock.monotonic();
      const nextMs = startedAt > followed.idleAt ? undefined : await this.#check(resolved);
      const earliestMs = Math.max(0, startedAt + CHECK_MIN_MS - this.#clock.monotonic());
      if (nextMs === undefined) this.#followed.delete(resolved.key16);
      else this.#schedule(followed, Math.ceil(Math.min(updateMs, Math.max(earliestMs, nextMs))));
    });
  }
}
