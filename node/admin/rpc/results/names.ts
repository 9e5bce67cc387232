import { domainToASCII } from 'node:url';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import {
  isKey16,
  type Key16,
  key16Of,
  type PopId,
  type RegionId,
  type ResourceKey,
  type SiteId,
} from '../../../../protocol/core/ids.ts';
import type { Stamp } from '../../../../protocol/core/replica.ts';
import { shortKey } from '../../../../protocol/core/slices.ts';
import { canonicalHost, canonicalTarget, hostName } from '../../../../protocol/sites/key.ts';
import { keyingOf } from '../../../../protocol/sites/keying.ts';
import type { Names } from '../../../../protocol/sites/resources.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import type { ClusterDocuments } from '../../../cluster/documents.ts';
import type { Store } from '../../../storage/storage.ts';

/** Translates between the names that operators use and the ids of the cluster. */
export interface Naming {
  readonly names: Names;
  readonly sites: Sites;
  readonly store: Pick<Store, 'replicas'>;
  /** Name of a PoP; undefined if this PoP does not have its certificate. */
  nameOf(pop: PopId): string | undefined;
}

/** A resource that an operator named. */
export interface Resource {
  readonly key16: Key16;
  /** Undefined if the operator gave a key16 whose key this PoP does not know. */
  readonly key: ResourceKey | undefined;
  readonly site: SiteId | undefined;
}

/** Returns host and path of a URL or canonical key. Throws `RPC_PARAMS`. */
export function splitUrl(text: string): { host: string; target: string } {
  const match = /^(?:(https?):\/\/|(?!\w+:\/))([^/?#]+)([^#]*)/i.exec(text.trim());
  if (!match?.[2])
    throw new PresageError('RPC_PARAMS', `${text}: neither a URL nor a canonical key (host/path)`);
  const rest = match[3] ?? '';
  const port = match[1]?.toLowerCase() === 'https' ? 443 : 80;
  const authority = match[2].replace(/^[^:]*[^ -~][^:]*/, (name) => domainToASCII(name));
  return { host: canonicalHost(authority, port), target: rest.startsWith('/') ? rest : `/${rest}` };
}

/** Maximum number of host names in a remedy. */
const HOSTS_MAX = 10;

/** Returns the site of a host that an operator has typed. Throws `HTTP_UNKNOWN_SITE`. */
export function siteOfHost(sites: Sites, host: string): Site {
  const site = sites.ofHost(hostName(host));
  if (site) return site;
  const hosts = sites.all.flatMap((one) => one.hosts);
  const listed = hosts.slice(0, HOSTS_MAX).join(', ') + (hosts.length > HOSTS_MAX ? ' and others' : '');
  const remedy =
    hosts.length === 0 ? undefined : `Check the host name in the URL. The sites serve ${listed}.`;
  throw new PresageError('HTTP_UNKNOWN_SITE', `no site serves ${host}`, { remedy });
}

/** Returns the resource of a URL, canonical key or key16. Throws `RPC_PARAMS` or `HTTP_UNKNOWN_SITE`. */
export function resourceOf({ names, sites }: Pick<Naming, 'names' | 'sites'>, text: string): Resource {
  if (isKey16(text)) {
    const name = names.get(text);
    return { key16: text, key: name?.key, site: name?.site };
  }
  const { host, target } = splitUrl(text);
  const site = siteOfHost(sites, host);
  const { key } = canonicalTarget(host, target, keyingOf(site));
  return { key16: key16Of(key, site.secret), key, site: site.id };
}

/** As `resourceOf`, but throws `RESOURCE_UNKNOWN` for a key16 whose key this PoP does not know. */
export function namedResource(
  naming: Pick<Naming, 'names' | 'sites'>,
  text: string,
): Resource & { readonly key: ResourceKey; readonly site: SiteId } {
  const { key16, key, site } = resourceOf(naming, text);
  if (key === undefined || site === undefined)
    throw new PresageError('RESOURCE_UNKNOWN', `${text}: this PoP does not know the URL of this key16`);
  return { key16, key, site };
}

/** Returns the fields `named` of a result. */
export const keysOf = ({ names, store }: Pick<Naming, 'names' | 'store'>, key16: Key16) => ({
  key: shortKey(names.get(key16)?.key ?? store.replicas.get(key16)[0]?.key ?? key16),
  key16,
});

/** Returns the name of a PoP, or its peer id if this PoP does not have its certificate. */
export const popName = ({ nameOf }: Pick<Naming, 'nameOf'>, pop: PopId): string => nameOf(pop) ?? pop;

/** Sorts PoPs for people. Peer ids, by which the cluster orders them, look random. */
export const byName = <T extends { readonly name: string }>(pops: readonly T[]): T[] =>
  pops.toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));

export const stampText = ({ time, counter, pop }: Stamp): string => `${time}.${counter}@${pop}`;

/** Returns the site with this id. Throws `RPC_PARAMS` if the charter does not have it. */
export function siteOf({ sites }: Pick<Naming, 'sites'>, name: string): SiteId {
  const ids = sites.all.map(({ id }) => id);
  const site = ids.find((id) => id === name);
  if (site === undefined)
    throw new PresageError('RPC_PARAMS', `site ${name}: the charter has ${ids.join(', ') || 'no sites'}`);
  return site;
}

/** Returns the region of that name; undefined without a name. Throws `RPC_PARAMS` if the charter does not have it. */
export function regionOf(
  { operator }: { readonly operator: Pick<ClusterDocuments, 'charters'> },
  name: string | undefined,
): RegionId | undefined {
  if (name === undefined) return undefined;
  const { regions } = operator.charters.current();
  const region = regions.find((one) => one === name);
  if (region === undefined)
    throw new PresageError('RPC_PARAMS', `region ${name}: the charter has only ${regions.join(', ')}`);
  return region;
}
