import type { Finding } from '../../../protocol/admin/rehearsal/report.ts';
import type { SiteChange } from '../../../protocol/admin/rehearsal/site-change.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import { dnsNamesOf, type Entrances, namedHostsOf } from './entrances.ts';

const homeOf = (entrances: Entrances, site: Site, host = namedHostsOf(site)[0] ?? site.zone ?? '*'): string =>
  `${entrances.certificateOf(site, host) === 'valid' ? 'https' : 'http'}://${host}/`;

/** Yields the names that would leave DNS. A host may be in the zone of another site, so all sites count. */
export function* dnsHarms(entrances: Entrances, before: Sites, after: Sites): Generator<Finding> {
  const [was, is] = [entrances.dnsUnder(before.all), entrances.dnsUnder(after.all)];
  for (const old of before.all)
    for (const name of dnsNamesOf(old)) {
      const host = old.hosts.includes(name) ? name : undefined;
      const next = host ? after.ofHost(host) : after.ofId(old.id);
      if (!next || was(old, name) !== 'an address' || is(next, name) === 'an address') continue;
      // This takes a mistyped zone back.
      if (!host && entrances.lostZones.get(old.id)?.name === dnsNamesOf(next)[0] && next.zone) continue;
      const url = homeOf(entrances, old, host);
      yield { site: old.id, url, before: `an address for ${name}`, after: `${is(next, name)} from DNS` };
    }
}

/** Yields the hosts for which this PoP would lose its certificate or its permission. */
export function* popHarms(
  entrances: Entrances,
  { old, next }: SiteChange,
  after: Sites,
  isDrained: boolean,
): Generator<Finding> {
  const site = old.id;
  if (entrances.allowsSelf(old) && !entrances.allowsSelf(next)) {
    const found = { site, url: homeOf(entrances, old), before: 'served from the cache' };
    const unknown = next.allow.find(
      (name) => !old.allow.includes(name) && !entrances.popNames.includes(name),
    );
    if (unknown !== undefined)
      yield { ...found, after: `nothing from it: \`allow\` names ${unknown}, which is no PoP` };
    if (isDrained) return;
    if (next.private) yield { ...found, after: '421' };
  }
  for (const host of namedHostsOf(old)) {
    const heir = after.ofHost(host);
    if (!heir || entrances.certificateOf(heir, host) === 'valid') continue;
    const url = homeOf(entrances, old, host);
    if (entrances.certificateOf(old, host) === 'valid')
      yield { site, url, before: 'a valid certificate', after: 'a failed TLS handshake' };
    else if (
      heir.httpsRedirect &&
      !old.httpsRedirect &&
      entrances.allowsSelf(heir) &&
      !entrances.mayHaveProxy
    )
      yield { site, url, before: 'a response', after: 'a redirect to HTTPS, which has no certificate yet' };
  }
}
