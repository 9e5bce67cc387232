import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { dnsNamesOf, type Entrances, namedHostsOf } from '../rehearsal/entrances.ts';

/** Time for the first certificate of a site, and for meeting the other PoPs, real ms. */
const GRACE_MS = 60_000;
/** A zone or certificate may have been removed on purpose. A client that arrives this much later shows that, real ms. */
const MOVED_MS = 10 * 60_000;

/** Why clients fail before they can send a request. */
export interface ClosedEntrance {
  /** Completes "the site fails with …". */
  readonly how: string;
  readonly remedy: string;
}

export interface SiteState {
  /** Monotonic ms of its last change, if it has had one since the start, and of its last good response. */
  readonly changedAt: number | undefined;
  readonly goodAt: number;
  readonly hasFailedOrder: boolean;
}

/** Finds the sites that clients cannot reach because of DNS or TLS. Times are monotonic ms. */
export class ClosedEntrances {
  readonly #entrances: Entrances;
  readonly #clock: Clock;
  readonly #startedAt: number;
  #sites: readonly Site[];

  constructor(entrances: Entrances, sites: readonly Site[], clock: Clock) {
    this.#entrances = entrances;
    this.#sites = sites;
    this.#clock = clock;
    this.#startedAt = clock.monotonic();
  }

  /** Call this with the sites of each new charter. */
  follow(sites: readonly Site[]): void {
    const dns = this.#entrances.dnsUnder(sites);
    const earlier = new Map(this.#sites.map((site) => [site.id, site]));
    for (const site of sites) {
      const old = earlier.get(site.id);
      const name = old?.zone && dnsNamesOf(old)[0];
      const lost =
        this.#entrances.lostZones.get(site.id) ?? (name ? { name, at: this.#clock.monotonic() } : undefined);
      if (lost && ['REFUSED', 'no address'].includes(dns(site, lost.name)))
        this.#entrances.lostZones.set(site.id, lost);
      else this.#entrances.lostZones.delete(site.id);
    }
    this.#sites = sites;
  }

  *list(stateOf: (site: string) => SiteState): Generator<[site: string, ClosedEntrance]> {
    const dns = this.#entrances.dnsUnder(this.#sites);
    for (const site of this.#sites) {
      const state = stateOf(site.id);
      const closed = this.#inDns(site, state, (name) => dns(site, name)) ?? this.#inTls(site, state);
      if (closed) yield [site.id, closed];
    }
  }

  #inDns(site: Site, state: SiteState, resultOf: (name: string) => string): ClosedEntrance | undefined {
    const isSettled = state.changedAt !== undefined || this.#clock.monotonic() - this.#startedAt > GRACE_MS;
    const failing = isSettled && dnsNamesOf(site).find((name) => resultOf(name) === 'SERVFAIL');
    if (failing)
      return {
        how: `SERVFAIL from DNS for ${failing}`,
        remedy: 'name a PoP of this cluster in `allow`, or correct the zone file',
      };
    const lost = this.#entrances.lostZones.get(site.id);
    if (lost && this.#isMissed(lost.at, state))
      return {
        how: `${resultOf(lost.name)} from DNS for its former zone ${lost.name}`,
        remedy:
          'restore `zone`; if its hosts point elsewhere by now, this message ends ten minutes after the change',
      };
    this.#entrances.lostZones.delete(site.id);
    return undefined;
  }

  #inTls(site: Site, state: SiteState): ClosedEntrance | undefined {
    const entrances = this.#entrances;
    const needsHttps = site.httpsRedirect && !entrances.mayHaveProxy;
    if (!entrances.allowsSelf(site) || !(entrances.hasHttps || needsHttps)) return undefined;
    const { changedAt = this.#startedAt, hasFailedOrder } = state;
    const isOverdue = hasFailedOrder || this.#clock.monotonic() - changedAt > GRACE_MS;
    for (const host of namedHostsOf(site)) {
      const certificate = entrances.certificateOf(site, host);
      const isNeeded = site.certificate
        ? isOverdue
        : needsHttps || (entrances.holds(site, host) && this.#isMissed(changedAt, state));
      if (certificate === 'valid' || (certificate === 'missing' && !isNeeded)) continue;
      if (!entrances.hasHttps)
        return {
          how: 'a redirect to HTTPS, which has no listener',
          remedy: 'add an https address to http.listen, and send SIGHUP',
        };
      return {
        how: `${certificate === 'expired' ? 'an expired' : 'no'} TLS certificate for ${host}`,
        remedy: site.certificate
          ? 'see `presage certificate list`'
          : 'set certificate = "auto", or put one into http.tls',
      };
    }
    return undefined;
  }

  /** Whether something that was removed at a time is still missed: it was just now, or the site's clients have stayed away. */
  #isMissed(removedAt: number, { goodAt }: SiteState): boolean {
    const hadClients = goodAt > removedAt - MOVED_MS;
    return (hadClients ? goodAt : this.#clock.monotonic()) < removedAt + MOVED_MS;
  }
}
