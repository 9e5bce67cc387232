import { BoundedMap } from '../core/bounded-map.ts';
import type { PopId } from '../core/ids.ts';

/**
 * The work that a PoP does for others: offering stored responses, fetching as their parent, and sending large
 * bodies.
 */
export const PEER_SERVICES = ['offers', 'fetches', 'transfers'] as const;
export type PeerService = (typeof PEER_SERVICES)[number];

/** Consecutive failures after which a peer is skipped. */
export const FAILURES_MAX = 3;
/** Time for which a peer is skipped before one request tries it again, ms. */
export const SKIP_MS = 10_000;
const BREAKERS_MAX = 16_384;

/**
 * A circuit breaker for each peer and service. The services are separate, so that quick offers cannot hide that the
 * bodies never arrive. Times are monotonic ms.
 */
export class Breakers {
  readonly #failing = new BoundedMap<string, { readonly failures: number; retryAt: number }>(BREAKERS_MAX);

  skips(peer: PopId, service: PeerService, now: number): boolean {
    if (this.#failing.size === 0) return false;
    const breaker = this.#failing.get(keyOf(peer, service));
    return breaker !== undefined && breaker.failures >= FAILURES_MAX && now < breaker.retryAt;
  }

  /** Records the start of a request. If it probes a failing peer, other requests keep skipping that peer. */
  started(peer: PopId, service: PeerService, now: number): void {
    const breaker = this.#failing.get(keyOf(peer, service));
    if (breaker) breaker.retryAt = now + SKIP_MS;
  }

  succeeded(peer: PopId, service: PeerService): void {
    this.#failing.delete(keyOf(peer, service));
  }

  /** Skips a peer once, without waiting for further failures. Returns whether it was not skipped before. */
  trip(peer: PopId, service: PeerService, now: number): boolean {
    if (this.skips(peer, service, now)) return false;
    this.#failing.set(keyOf(peer, service), { failures: FAILURES_MAX, retryAt: now + SKIP_MS });
    return true;
  }

  /** Returns whether this failure has opened the breaker. */
  failed(peer: PopId, service: PeerService, now: number): boolean {
    const key = keyOf(peer, service);
    const failures = (this.#failing.get(key)?.failures ?? 0) + 1;
    this.#failing.set(key, { failures, retryAt: now + SKIP_MS });
    return failures === FAILURES_MAX;
  }
}

const keyOf = (peer: PopId, service: PeerService): string => `${service} ${peer}`;
