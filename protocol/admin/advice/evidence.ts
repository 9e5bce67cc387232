import { areSame, type Fingerprint } from '../../core/fingerprint.ts';
import { hash32 } from '../../core/math/rendezvous.ts';
import type { SoftwareKind } from './software.ts';

/** Maximum number of URLs whose content is compared. */
const PROBES_MAX = 16;
/** Time without a request after which a URL makes room for another, ms. */
const IDLE_MS = 600_000;
/** Fetches of a URL that are all compared. After them, one is compared in each `PAUSE_MS`, because hashing takes time. */
const EAGER_FETCHES = 4;
const PAUSE_MS = 5_000;

/** A response with the hash of its whole body, or `UNCHANGED` if the origin has confirmed the stored one. */
export type ObservedContent = Fingerprint | typeof UNCHANGED;
export const UNCHANGED = Symbol('unchanged');

/** The cookies of a request without any. */
export const NO_COOKIES = 0;

/** A fetch that could be compared. */
export interface Sampled {
  /** Tells URLs and codings apart. */
  readonly id: string;
  /** Absent if no rule may be proposed for the URL. */
  readonly subject: { readonly path: string; readonly kind: SoftwareKind } | undefined;
  /** Hash of the request's cookies, or `NO_COOKIES`. */
  readonly cookies: number;
}

/** The result of the comparisons for one URL. */
export interface AdviceFinding {
  subject: Sampled['subject'];
  /** Whether the content was equal twice without cookies, or under different ones. */
  isRepeated: boolean;
  hasChanged: boolean;
}

interface Probe extends AdviceFinding {
  readonly firstAt: number;
  /** Those of the first fetch. */
  readonly cookies: number;
  lastAt: number;
  fetches: number;
  content: ObservedContent | undefined;
}

/** Compares repeated fetches of a few URLs. Times are monotonic ms. */
export class Evidence {
  readonly #probes = new Map<number, Probe>();
  /** Fetches with the same content as the one before. */
  equal = 0;
  changed = 0;
  /** Longest time for which the content of a URL was seen, ms. It means little once `changed` is above 0. */
  stableMs = 0;

  get findings(): readonly Readonly<AdviceFinding>[] {
    return [...this.#probes.values()];
  }

  /** Returns the receiver of this fetch's fingerprint, or undefined if the fetch need not be compared. */
  sample(sampled: Sampled, now: number): ((content: ObservedContent) => void) | undefined {
    const probe = this.#probeOf(sampled, now);
    if (!probe) return undefined;
    if (sampled.subject?.kind !== probe.subject?.kind) probe.subject = undefined;
    // One user's content may be personal, however often it repeats.
    const canProve = sampled.cookies === NO_COOKIES || sampled.cookies !== probe.cookies;
    const eager = canProve && !probe.isRepeated ? 2 * EAGER_FETCHES : EAGER_FETCHES;
    if (probe.fetches >= eager && now < probe.lastAt + PAUSE_MS) return undefined;
    probe.fetches += 1;
    probe.lastAt = now;
    return (content) => {
      if (
        content === UNCHANGED ||
        (typeof probe.content === 'object' && areSame(content, probe.content, 'body'))
      ) {
        this.equal += 1;
        this.stableMs = Math.max(this.stableMs, now - probe.firstAt);
        probe.isRepeated ||= canProve;
      } else if (probe.content !== undefined) {
        this.changed += 1;
        probe.hasChanged = true;
      }
      if (content !== UNCHANGED || probe.content === undefined) probe.content = content;
    };
  }

  #probeOf({ id, subject, cookies }: Sampled, now: number): Probe | undefined {
    const hash = hash32(id);
    const known = this.#probes.get(hash);
    if (known) return known;
    if (this.#probes.size >= PROBES_MAX)
      for (const [other, { lastAt }] of this.#probes) if (lastAt + IDLE_MS < now) this.#probes.delete(other);
    if (this.#probes.size >= PROBES_MAX) return undefined;
    const probe = {
      // A substring would keep the whole request in memory.
      subject: structuredClone(subject),
      isRepeated: false,
      hasChanged: false,
      firstAt: now,
      cookies,
      lastAt: now,
      fetches: 0,
      content: undefined,
    };
    this.#probes.set(hash, probe);
    return probe;
  }
}
