import type { PopId, RegionId, SiteId } from '../core/ids.ts';
import { TokenBucket } from '../core/token-bucket.ts';
import { loadOf, totalOf } from '../demand/flows.ts';
import { tierOf } from './rankings.ts';
import type { RoutingReport } from './report.ts';
import { FILL } from './shares.ts';
import type { AddressFamily, RoutingTable } from './table.ts';

// Chooses the PoP to which a full one redirects a request: the nearest to the client that has room.
//
// A report can be ten seconds old, and a large PoP could flood a small one in that time. So each PoP gets only as many
// bytes per second as its report leaves free, and the next one gets the rest.

/** Seconds of its room that a PoP may get at once. The viewers of a stream all ask when a segment appears. */
const BURST_SECONDS = 2;

export interface OverflowRequest {
  readonly site: SiteId;
  readonly region: RegionId;
  readonly family: AddressFamily;
  readonly isSecure: boolean;
  /** Set if the URL names one. It is part of the cache key, so the redirect keeps it. */
  readonly port: number | undefined;
  readonly bytes: number;
}

interface Account {
  readonly room: TokenBucket;
  /** Bytes that were redirected since the last measurement, and per second in the interval before it. */
  bytes: number;
  rate: number;
}

export class OverflowTargets {
  readonly #accounts = new Map<PopId, Account>();
  readonly #reportOf: (pop: PopId) => RoutingReport | undefined;
  #measuredAt: number;

  /** `reportOf` returns the report of another PoP, if that is connected and the report is current. Times are monotonic ms. */
  constructor(reportOf: (pop: PopId) => RoutingReport | undefined, now: number) {
    this.#reportOf = reportOf;
    this.#measuredAt = now;
  }

  /** Returns the PoP for a request, and counts the request against its room. */
  take(table: RoutingTable, request: OverflowRequest, now: number): PopId | undefined {
    const { site, region, family, bytes } = request;
    for (const pop of table.choose(region, { site })) {
      const report = tierOf(pop, site) === 0 && this.#reportOf(pop.id);
      if (report && accepts(report, pop.addresses[family], request) && this.#book(pop.id, report, bytes, now))
        return pop.id;
    }
    return undefined;
  }

  /** Call this when the PoPs measure their load, which all do at the same times. */
  measure(now: number): void {
    for (const [pop, account] of this.#accounts) {
      if (account.bytes === 0) this.#accounts.delete(pop);
      account.rate = (1_000 * account.bytes) / Math.max(1, now - this.#measuredAt);
      account.bytes = 0;
    }
    this.#measuredAt = now;
  }

  #book(pop: PopId, { flows, capacity, isSaturated }: RoutingReport, bytes: number, now: number): boolean {
    const known = this.#accounts.get(pop);
    const total = totalOf(flows);
    // The report includes what this PoP has redirected. Counting that would turn the redirects off and on again.
    const others = { ...total, bytes: Math.max(0, total.bytes - (known?.rate ?? 0)) };
    if (isSaturated || loadOf(others, capacity) >= FILL) return false;
    const perSecond = FILL * capacity.bytes - others.bytes;
    const rate = { perSecond, burst: BURST_SECONDS * perSecond };
    const account = known ?? { room: new TokenBucket(rate, now), bytes: 0, rate: 0 };
    this.#accounts.set(pop, account);
    account.room.setRate(rate, now);
    if (account.room.available(now) <= 0) return false;
    // The speed of a long download is unknown. The next report will include it.
    const counted = Math.min(bytes, rate.burst);
    account.room.spend(now, counted);
    account.bytes += counted;
    return true;
  }
}

function accepts(
  { overflow = [], listeners }: RoutingReport,
  addresses: readonly string[],
  { site, isSecure, port }: OverflowRequest,
): boolean {
  return (
    overflow.some(([id, hasCertificate]) => id === site && (hasCertificate || !isSecure)) &&
    listeners.some(
      ([address, open, hasTls]) =>
        addresses.includes(address) && hasTls === isSecure && open === (port ?? open),
    )
  );
}
