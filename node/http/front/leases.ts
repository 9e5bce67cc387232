import { coded } from '../../../protocol/core/errors.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { type Clearance, REASON_LENGTH_MAX } from '../../../protocol/purge/invalidation/fronts.ts';
import type { Deliveries } from './deliveries.ts';
import type { DownstreamPurger, Lease } from './kinds/adapter.ts';
import { INDEX_BYTES_MAX, LeaseIndex } from './lease-index.ts';
import { SHORT_LEASE_SECONDS } from './settings.ts';

// Tracks until when a front may still serve purged content. A lease (`front.ts`) ends by expiry, or earlier by a
// downstream purge. That names *tokens*: the site of a response, and the scopes by which a purge can match it.
//
// A page is leased for 60 s, and purged after 10 s. Once the front confirms the downstream purge, `clearance` reports
// `recalled`. If the front is unreachable, it reports `expired` after the other 50 s, or `not-cleared` if the caller
// cannot wait that long.
//
// - A lease that this PoP cannot purge, such as one to the front of another PoP, is *fixed*. A clearance waits for its
//   end.
// - A downstream purge first waits for responses that are still on their way to the front (`deliveries.ts`).
// - After a failure, the retry clears the whole front. Until it succeeds, new leases are fixed.
// - The leases of an earlier process are unknown, so a restart also clears the whole front.

/** Time by which a front may exceed a lease, ms: it counts whole seconds, and starts when the response arrives. */
export const LEASE_SLACK_MS = 1_250;
const RETRY_MS = 500;
/** Above this number of waiting tokens, the whole front is cleared. */
const PENDING_MAX = 4_096;

export interface LeasesDeps extends Pick<World, 'clock' | 'metrics'> {
  readonly purger: DownstreamPurger | undefined;
  readonly deliveries: Pick<Deliveries, 'settle'>;
}

/** The ends of the last leases that a downstream purge can and cannot end, monotonic ms. */
interface Ends {
  recallable: number;
  fixed: number;
}

/** Grants leases to fronts, and ends them after purges. */
export class Leases {
  /** The reason why the last downstream purge failed, until one succeeds. */
  failure: string | undefined;
  readonly #seconds: number;
  readonly #fixedSeconds: number;
  readonly #deps: LeasesDeps;
  readonly #index = new LeaseIndex();
  readonly #indexLimit: Limit;
  readonly #ends: Ends;
  readonly #waiters = new Set<() => void>();
  /** `#ends` at the last downstream purge. Later leases are for responses that no purge has matched. */
  #purgedEnds: Ends;
  /** Tokens for the next downstream purge; undefined stands for all. */
  #pending: Set<string> | undefined;
  #requested = 0;
  #confirmed = 0;
  #isPurging = false;
  #isClosed = false;

  /** Starts by clearing the front, because the leases of an earlier process are unknown. */
  constructor(seconds: number, deps: LeasesDeps) {
    this.#seconds = seconds;
    this.#fixedSeconds = deps.purger ? Math.min(seconds, SHORT_LEASE_SECONDS) : seconds;
    this.#deps = deps;
    this.#indexLimit = declareLimit(deps.metrics, 'front.index', {
      max: INDEX_BYTES_MAX,
      used: () => this.#index.bytes,
    });
    this.#ends = { recallable: this.#endOf(seconds), fixed: this.#endOf(this.#fixedSeconds) };
    this.#purgedEnds = { ...this.#ends };
    this.purgeDownstream([]);
  }

  /** Grants at most the wanted lease, which ends only by expiry. */
  grantFixed(wanted: Lease): Lease {
    return this.#grant('fixed', { ...wanted, seconds: Math.min(wanted.seconds, this.#fixedSeconds) });
  }

  /** Grants at most the wanted lease to this PoP's front. See `Adapter.nameOf` for the name. */
  grant(wanted: Lease, name: string | undefined): Lease {
    const lease = { ...wanted, seconds: Math.min(wanted.seconds, this.#seconds) };
    const isPurgeable = this.#deps.purger && this.failure === undefined && this.track(lease, name);
    return isPurgeable ? this.#grant('recallable', lease) : this.grantFixed(wanted);
  }

  /** Lets downstream purges find a response. Returns false if there is no space. */
  track({ tokens, seconds }: Lease, name: string | undefined): boolean {
    const entry = { tokens, until: this.#endOf(seconds) };
    if (name === undefined || this.#index.add(name, entry, this.#deps.clock.monotonic())) return true;
    this.#indexLimit.reject();
    return false;
  }

  /** Starts to remove responses. Their purge must be active, or the front could fetch them again. */
  purgeDownstream(tokens: readonly string[]): void {
    this.#purgedEnds = { ...this.#ends };
    this.#requested += 1;
    for (const token of tokens) this.#pending?.add(token);
    if (this.#pending && this.#pending.size > PENDING_MAX) this.#pending = undefined;
    const { purger } = this.#deps;
    if (purger && !this.#isPurging) void this.#purgePending(purger);
  }

  /** Starts to remove all responses. */
  purgeAllDownstream(): void {
    this.#pending = undefined;
    this.purgeDownstream([]);
  }

  /** Waits at most `waitMs` for the downstream purges so far, and returns whether the front has confirmed them. */
  purgesConfirmed(waitMs: number): Promise<boolean> {
    const requested = this.#requested;
    if (this.#confirmed >= requested) return Promise.resolve(true);
    return new Promise((resolve) => {
      const finish = () => {
        cancel();
        this.#waiters.delete(waiter);
        resolve(this.#confirmed >= requested);
      };
      const waiter = () => this.#confirmed >= requested && finish();
      const cancel = this.#deps.clock.after(Math.max(0, waitMs), finish);
      this.#waiters.add(waiter);
    });
  }

  /** Waits at most `waitMs` until no front may reuse a response from this PoP that has been purged. */
  async clearance(waitMs: number): Promise<Clearance> {
    const { clock } = this.#deps;
    const { recallable, fixed } = this.#purgedEnds;
    const deadline = clock.monotonic() + waitMs;
    const isPurged = await this.purgesConfirmed(Math.min(waitMs, recallable - clock.monotonic()));
    const end = isPurged ? fixed : Math.max(fixed, recallable);
    const leftMs = end - clock.monotonic();
    if (leftMs <= 0) return { state: isPurged ? 'recalled' : 'expired', reason: '' };
    if (end > deadline) {
      const cause = this.failure === undefined ? '' : `; ${this.failure}`;
      const reason = `leases expire in ${Math.ceil(leftMs / 1000)} s${cause}`;
      return { state: 'not-cleared', reason: reason.slice(0, REASON_LENGTH_MAX) };
    }
    await sleep(clock, leftMs);
    return { state: 'expired', reason: '' };
  }

  close(): void {
    this.#isClosed = true;
  }

  /** Sends one downstream purge at a time. Purges that arrive meanwhile share the next one. */
  async #purgePending(purger: DownstreamPurger): Promise<void> {
    const { clock, deliveries, metrics } = this.#deps;
    this.#isPurging = true;
    while (this.#confirmed < this.#requested && !this.#isClosed) {
      const [tokens, requested] = [this.#pending, this.#requested];
      this.#pending = new Set();
      // Take the names before the purge, so that leases granted during it stay in the index.
      const names = this.#index.take([...(tokens ?? [])]);
      try {
        await deliveries.settle(tokens);
        await (tokens ? purger.remove([...tokens], names) : purger.removeAll());
        metrics.count('front_recalls_total', { outcome: 'confirmed' });
        this.failure = undefined;
        this.#confirmed = requested;
        for (const waiter of this.#waiters) waiter();
      } catch (error) {
        metrics.count('front_recalls_total', { outcome: 'failed' });
        this.failure = coded(error, 'FRONT_UNREACHABLE').message;
        this.#pending = undefined;
        await sleep(clock, RETRY_MS);
      }
    }
    this.#isPurging = false;
  }

  #grant(kind: keyof Ends, lease: Lease): Lease {
    this.#ends[kind] = Math.max(this.#ends[kind], this.#endOf(lease.seconds));
    this.#deps.metrics.count('front_leases_total', { kind });
    return lease;
  }

  #endOf(seconds: number): number {
    return this.#deps.clock.monotonic() + seconds * 1000 + LEASE_SLACK_MS;
  }
}
