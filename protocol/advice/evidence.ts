import { hash32 } from '../math/rendezvous.ts';

/** Maximum number of URLs whose content is compared. */
const PROBES_MAX = 16;
/** Time without a request after which a URL makes room for another, ms. */
const IDLE_MS = 600_000;
/** Fetches of a URL that are all compared. After them, one is compared in each `PAUSE_MS`, because hashing takes time. */
const EAGER_FETCHES = 4;
const PAUSE_MS = 5_000;

/** The hash of a complete body, or `UNCHANGED` if the origin has confirmed the stored one. */
export type Fingerprint = string | typeof UNCHANGED;
export const UNCHANGED = Symbol('unchanged');

interface Probe {
  readonly firstAt: number;
  lastAt: number;
  fetches: number;
  content: Fingerprint | undefined;
}

/** Compares repeated fetches of a few URLs. Times are monotonic ms. */
export class Evidence {
  readonly #probes = new Map<number, Probe>();
  /** Fetches with the same content as the one before. */
  equal = 0;
  changed = 0;
  /** Longest time for which the content of a URL was seen, ms. It means little once `changed` is above 0. */
  stableMs = 0;

  /** Returns the receiver of this fetch's fingerprint, or undefined if the fetch need not be compared. */
  sample(url: string, now: number): ((content: Fingerprint) => void) | undefined {
    const probe = this.#probeOf(hash32(url), now);
    if (!probe || (probe.fetches >= EAGER_FETCHES && now < probe.lastAt + PAUSE_MS)) return undefined;
    probe.fetches += 1;
    probe.lastAt = now;
    return (content) => {
      if (content === UNCHANGED || content === probe.content) {
        this.equal += 1;
        this.stableMs = Math.max(this.stableMs, now - probe.firstAt);
      } else if (probe.content !== undefined) this.changed += 1;
      if (content !== UNCHANGED || probe.content === undefined) probe.content = content;
    };
  }

  #probeOf(id: number, now: number): Probe | undefined {
    const known = this.#probes.get(id);
    if (known) return known;
    for (const [other, { lastAt }] of this.#probes) if (lastAt + IDLE_MS < now) this.#probes.delete(other);
    if (this.#probes.size >= PROBES_MAX) return undefined;
    const probe = { firstAt: now, lastAt: now, fetches: 0, content: undefined };
    this.#probes.set(id, probe);
    return probe;
  }
}
