import { X509Certificate } from 'node:crypto';
import type { Holdings } from '../../../actors/services/certificates/holdings.ts';
import { covers, wildcardOf } from '../../../protocol/cluster/charter/acme.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { RoutingTable } from '../../../protocol/routing/table.ts';
import { OwnAudience } from '../../../protocol/sites/audience.ts';
import { mayHaveProxy } from '../../config/listeners.ts';
import type { ZoneList } from '../../dns/zones/list.ts';
import { zonesOfCharter } from '../../dns/zones/zone.ts';
import type { Edge } from '../../http/edge.ts';
import type { EdgeTls, KeyPair } from '../../http/tls/certificates.ts';

export interface EntranceParts {
  /** Name of this PoP. */
  readonly name: string;
  readonly clock: Clock;
  readonly edge: Pick<Edge, 'listeners' | 'core'>;
  readonly zones: Pick<ZoneList, 'configured'>;
  readonly certificates: { readonly holdings: Pick<Holdings, 'of'> };
  table(): Pick<RoutingTable, 'pops'>;
}

const bare = (name: string): string => name.replace(/\.$/, '').toLowerCase();

export const namedHostsOf = ({ hosts }: Site): string[] => hosts.filter((host) => host !== '*');

/** Returns the names by which clients may find a site in our DNS. */
export const dnsNamesOf = (site: Site): string[] => [
  ...(site.zone ? [bare(site.zone)] : []),
  ...namedHostsOf(site),
];

/** What a DNS query gets. `REFUSED` is no fault for a name that another server answers. */
export type DnsResult = 'an address' | 'no address' | 'REFUSED' | 'SERVFAIL';

/**
 * Tells whether clients get as far as a request, through DNS and TLS, under the active charter or another. Those that
 * do not leave no trace in the responses.
 */
export class Entrances {
  /** For each site, a zone that it has lost and that its clients still miss, with the time, monotonic ms. */
  readonly lostZones = new Map<string, { readonly name: string; readonly at: number }>();
  readonly #parts: EntranceParts;
  readonly #files = new WeakMap<EdgeTls, ReadonlyMap<string, KeyPair>>();
  readonly #expiries = new WeakMap<KeyPair, number>();

  constructor(parts: EntranceParts) {
    this.#parts = parts;
  }

  get popNames(): string[] {
    return [...new Set([this.#parts.name, ...this.#parts.table().pops.map(({ name }) => name)])];
  }

  get hasHttps(): boolean {
    return this.#parts.edge.listeners.plan.listeners.some(({ secure }) => secure);
  }

  get mayHaveProxy(): boolean {
    const { core, listeners } = this.#parts.edge;
    return mayHaveProxy(core.context.options.trusted, listeners.plan.listeners);
  }

  allowsSelf(site: Site): boolean {
    return new OwnAudience(this.#parts.name).allowsSelf(site);
  }

  /** Returns a function that tells what a query for a name of a site gets, if the charter has these sites. */
  dnsUnder(sites: readonly Site[]): (site: Site, name: string) => DnsResult {
    const all = zonesOfCharter({ sites }, this.#parts.zones.configured);
    const zones = new Map(all.map((zone) => [bare(zone.name), zone]));
    const pops = this.popNames.map((name) => new OwnAudience(name));
    return (site, name) => {
      const labels = name.split('.');
      const zone =
        labels.map((_, at) => zones.get(labels.slice(at).join('.'))).find(Boolean) ?? zones.get('');
      if (!zone) return 'REFUSED';
      if (zone.refused || !pops.some((pop) => pop.allowsSelf(site))) return 'SERVFAIL';
      const isApex = bare(zone.name) === name && zone.site !== undefined;
      return isApex || site.hosts.includes(name) || site.hosts.includes('*') ? 'an address' : 'no address';
    };
  }

  /** Whether this PoP has an automatic certificate for a host, even if the site no longer asks for it. */
  holds({ id }: Site, host: string): boolean {
    return covers(this.#parts.certificates.holdings.of(id).current?.names ?? [], host);
  }

  /** Returns the state of the certificate with which this PoP would prove a host of a site. */
  certificateOf(site: Site, host: string): 'valid' | 'expired' | 'missing' {
    const { edge, certificates, clock } = this.#parts;
    const { tls } = edge.listeners.plan;
    const files = tls && this.#filesOf(tls);
    const file = files?.get(host) ?? files?.get(wildcardOf(host));
    const isServed = site.certificate && this.allowsSelf(site) && this.holds(site, host);
    const expiry = file
      ? this.#expiryOf(file)
      : isServed && certificates.holdings.of(site.id).current?.notAfter;
    if (!expiry || !this.hasHttps) return 'missing';
    return expiry > clock.now() ? 'valid' : 'expired';
  }

  /** Returns the certificate files by name. Every report asks for all hosts, so a search would take sites × certificates. */
  #filesOf(tls: EdgeTls): ReadonlyMap<string, KeyPair> {
    return this.#files.getOrInsertComputed(tls, () => {
      const files = [tls, ...(tls.others ?? [])].filter(({ isAutomatic }) => !isAutomatic).reverse();
      return new Map(files.flatMap((file) => (file.names ?? []).map((name) => [name, file] as const)));
    });
  }

  #expiryOf(pair: KeyPair): number {
    return this.#expiries.getOrInsertComputed(pair, () =>
      Date.parse(new X509Certificate(pair.certificate).validTo),
    );
  }
}
