import type { PopId, SiteId } from '../core/ids.ts';
import type { RoutingReport } from './report.ts';

// A PoP is healthy if it serves clients. Its peers probe its ports, and it reports itself if it cannot connect to an
// origin. Every PoP derives the same verdicts from these reports. Health checks cause outages of their own, so:
//
// - An address is sick if most of those that probe it say so.
// - A PoP is sick for a site only while most of the others that have tried can connect to its origin.
// - Verdicts remove at most a third of the live PoPs, rounded up, and none if all fail. IPv4 and IPv6 fail apart, so
//   each has its own limit. It goes first to the PoPs at which clients would have no other address to try.

/** What is wrong with a PoP that responds to its peers. */
export interface HealthVerdict {
  /** Its addresses that clients cannot connect to. */
  readonly addresses: readonly string[];
  /** The sites whose origin it cannot reach. */
  readonly sites: readonly SiteId[];
}

export interface LivePop extends Pick<RoutingReport, 'probed' | 'origins'> {
  readonly id: PopId;
  /** Whether it gets no clients anyway, as during a drain. */
  readonly isAvoided: boolean;
  readonly addresses: readonly string[];
}

/** Returns the verdicts on the PoPs that have a fault. */
export function judgeHealth(live: readonly LivePop[]): Map<PopId, HealthVerdict> {
  const balances = new Map<string, number>();
  for (const { probed, origins } of live) {
    const votes = new Map<string, boolean>([
      ...probed.map(([pop, address, isUp]) => [`${pop} ${address}`, isUp] as const),
      ...origins,
    ]);
    for (const [subject, isGood] of votes)
      balances.set(subject, (balances.get(subject) ?? 0) + (isGood ? 1 : -1));
  }
  const isClosed = (pop: PopId, address: string) => (balances.get(`${pop} ${address}`) ?? 0) < 0;
  const faults = live
    .map(({ id, addresses, origins, isAvoided }) => ({
      id,
      isAvoided,
      isOpen: !addresses.every((address) => isClosed(id, address)),
      addresses: addresses.filter((address) => isClosed(id, address)),
      // The balance includes the failure of this PoP.
      sites: [...new Map(origins)].flatMap(([site, isReached]) =>
        !isReached && balances.get(site)! >= 0 ? [site] : [],
      ),
    }))
    .sort(
      (a, b) =>
        Number(a.isAvoided) - Number(b.isAvoided) ||
        Number(a.isOpen) - Number(b.isOpen) ||
        (a.id < b.id ? -1 : 1),
    );
  const limit = Math.ceil(live.length / 3);
  const verdicts = new Map<PopId, HealthVerdict>();
  for (const isV6 of [false, true]) {
    const isOfFamily = (address: string) => address.includes(':') === isV6;
    const closed = faults.filter(({ addresses }) => addresses.some(isOfFamily));
    for (const { id, addresses } of closed.slice(0, closed.length < live.length ? limit : 0))
      verdicts.set(id, {
        addresses: [...(verdicts.get(id)?.addresses ?? []), ...addresses.filter(isOfFamily)],
        sites: [],
      });
  }
  const lost = faults.filter(({ id, isOpen, isAvoided }) => verdicts.has(id) && !isOpen && !isAvoided);
  const room = limit - lost.length;
  const removed = new Map<SiteId, number>();
  for (const fault of faults.filter((one) => !lost.includes(one))) {
    const sites = fault.sites.filter((site) => (removed.get(site) ?? 0) < room);
    for (const site of sites) removed.set(site, (removed.get(site) ?? 0) + 1);
    if (sites.length > 0)
      verdicts.set(fault.id, { addresses: verdicts.get(fault.id)?.addresses ?? [], sites });
  }
  return verdicts;
}

/** Returns the closed ports at an address of a PoP, if most of those that probe it find one. No limit applies. */
export function closedPorts(
  reports: readonly Pick<RoutingReport, 'probed' | 'closed'>[],
  pop: PopId,
  address: string,
): number[] {
  const isMeant = (row: readonly unknown[]) => row[0] === pop && row[1] === address;
  const findings = reports
    .map(({ probed, closed = [] }) => ({ isUp: probed.find(isMeant)?.[2], closed: closed.filter(isMeant) }))
    .filter(({ isUp, closed }) => isUp || closed.length > 0);
  const failures = findings.filter(({ closed }) => closed.length > 0);
  if (2 * failures.length <= findings.length) return [];
  return [...new Set(failures.flatMap(({ closed }) => closed.map(([, , port]) => port)))].sort(
    (a, b) => a - b,
  );
}

export type RoutingHealth = 'up' | 'sick';

/** Number of consecutive failures after which the state is `sick`, and of successes after which it is `up` again. */
const FAILURES = 3;
const SUCCESSES = 2;

/**
 * Derives a stable state from single health checks: only several equal results in a row change it. At the start, the
 * first check alone decides, so that clients are not sent to a sick service.
 */
export class Hysteresis {
  #health: RoutingHealth | undefined;
  #streak = 0;

  /** `sick` until the first check. */
  get health(): RoutingHealth {
    return this.#health ?? 'sick';
  }

  /** Whether the last check agrees with the state. */
  get isSettled(): boolean {
    return this.#streak === 0;
  }

  /** Records the result of a check. Returns the new state. */
  record(ok: boolean): RoutingHealth {
    const seen = ok ? 'up' : 'sick';
    this.#health ??= seen;
    this.#streak = seen === this.#health ? 0 : this.#streak + 1;
    if (this.#streak >= (ok ? SUCCESSES : FAILURES)) {
      this.#health = seen;
      this.#streak = 0;
    }
    return this.#health;
  }
}
