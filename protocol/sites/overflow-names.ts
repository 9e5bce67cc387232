import { hash } from 'node:crypto';
import type { Site } from '../cluster/charter/charter.ts';
import type { Key16, PopId } from '../core/ids.ts';
import { rulesOf } from './effective-rules.ts';
import { hostName } from './key.ts';
import { key16OfHost, key16OfLabel, resourceHost } from './label.ts';

// A redirected client needs a name that leads to one PoP, and tells that PoP which host was meant. It has the form of a
// resource's name, `<label>.r.<zone>`, so that the same zone and wildcard certificate serve both. In place of a key16, the
// label holds a fixed prefix, a hash of the PoP and a hash of the host.

/** In a label, it reads "overflow". */
const PREFIX = '754912add600';
const HASH_DIGITS = 10;

const hashOf = (text: string): string => hash('sha256', text).slice(0, HASH_DIGITS);

export const isOverflowLabel = (label: Key16): boolean => label.startsWith(PREFIX);

/** Returns how the labels of all names of a PoP begin. */
export const labelStartOf = (pop: PopId): string => PREFIX + hashOf(pop);

export const overflowName = (pop: PopId, host: string, zone: string): string =>
  resourceHost((labelStartOf(pop) + hashOf(host)) as Key16, zone);

/** Returns the host that the name of a redirect stands for, with the same port. */
export function originalHost(
  host: string,
  sites: Iterable<Pick<Site, 'zone' | 'hosts'>>,
): string | undefined {
  const label = key16OfLabel(host);
  if (!label || !isOverflowLabel(label)) return undefined;
  const name = hostName(host);
  for (const { zone, hosts } of sites) {
    const original =
      zone && key16OfHost(name, zone) && hosts.find((one) => one !== '*' && label.endsWith(hashOf(one)));
    if (original) return original + host.slice(name.length);
  }
  return undefined;
}

/** Returns the name that a certificate needs for the redirects in a zone. */
export const overflowWildcard = (zone: string): string => `*.r.${zone.replace(/\.$/, '').toLowerCase()}`;

export const usesOverflow = (site: Pick<Site, 'rules' | 'preset' | 'folders'>): boolean =>
  rulesOf(site).some((rule) => rule.overflow);
