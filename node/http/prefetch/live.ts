import type { Key16 } from '../../../protocol/ids.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { Resolved } from '../cache/request.ts';

/** Maximum number of playlists that are followed per site. */
const FOLLOWED_MAX = 64;
/** Bounds for the update interval that a playlist states, real ms. */
const UPDATE_MIN_MS = 1_000;
const UPDATE_MAX_MS = 20_000;
const CHECKS_PER_UPDATE = 4;
/** Number of checks without a client's request after which a playlist is no longer followed. */
const IDLE_CHECKS = 3 * CHECKS_PER_UPDATE;

interface Followed {
  readonly resolved: Resolved;
  readonly intervalMs: number;
  checksLeft: number;
  cancel?: () => void;
}

/** Checks live playlists for new segments, for as long as clients of this PoP request them. */
export class LivePlaylists {
  readonly #clock: Clock;
  readonly #check: (resolved: Resolved) => Promise<boolean>;
  readonly #followed = new Map<Key16, Followed>();
  #isClosed = false;

  /** `check` returns whether the playlist is still live, and must not reject. */
  constructor(clock: Clock, check: (resolved: Resolved) => Promise<boolean>) {
    this.#clock = clock;
    this.#check = check;
  }

  /** Records a client's request for a playlist that grows every `updateMs`. */
  watch(resolved: Resolved, updateMs: number): void {
    const known = this.#followed.get(resolved.key16);
    if (known) {
      known.checksLeft = IDLE_CHECKS;
      return;
    }
    const ofSite = [...this.#followed.values()].filter(
      (other) => other.resolved.site.id === resolved.site.id,
    );
    if (ofSite.length >= FOLLOWED_MAX) return;
    const intervalMs = Math.min(UPDATE_MAX_MS, Math.max(UPDATE_MIN_MS, updateMs)) / CHECKS_PER_UPDATE;
    // A query may be unique to one request, so such a URL is checked only if a client requests it again.
    const followed = { resolved, intervalMs, checksLeft: resolved.hasQuery ? 0 : IDLE_CHECKS };
    this.#followed.set(resolved.key16, followed);
    this.#schedule(followed, resolved.hasQuery ? IDLE_CHECKS * intervalMs : intervalMs);
  }

  close(): void {
    this.#isClosed = true;
    for (const { cancel } of this.#followed.values()) cancel?.();
  }

  #schedule(followed: Followed, delayMs: number): void {
    if (this.#isClosed) return;
    followed.cancel = this.#clock.after(delayMs, async () => {
      followed.checksLeft -= 1;
      if (followed.checksLeft >= 0 && (await this.#check(followed.resolved)))
        this.#schedule(followed, followed.intervalMs);
      else this.#followed.delete(followed.resolved.key16);
    });
  }
}
