import { challengeAlias, dnsChallengeName } from '../../../protocol/certificates/challenges.ts';
import { certifiedNames, orderedNames } from '../../../protocol/cluster/charter/acme.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { Config } from '../../config/config.ts';
import { ZoneList } from '../../dns/zones/list.ts';
import { challengeZones, nameInZones } from '../../http/tls/challenge-zones.ts';
import { type Finding, failure, mapConcurrently, ok } from './finding.ts';

/** Tells how each name of an automatic certificate will be validated, and which record would allow DNS-01. */
export async function checkChallenges(
  config: Config,
  charter: Charter,
  resolver: string | undefined,
): Promise<Finding[]> {
  const names = charter.sites
    .filter(({ certificate }) => certificate)
    .flatMap((site) => orderedNames(certifiedNames(site)).map((name) => ({ name, site })));
  if (names.length === 0) return [];
  const zones = challengeZones((await ZoneList.read(config, () => charter)).apexes, charter);
  return mapConcurrently(names, async ({ name, site }) => {
    const challenge = dnsChallengeName(name);
    if (await nameInZones(challenge, zones, resolver ?? config.dns.resolver))
      return ok(`${name} is validated by DNS-01`);
    const zone = site.zone ?? zones[0];
    const record = zone && `add this record at your DNS provider: ${challengeAlias(challenge, zone)}`;
    if (name.startsWith('*.')) {
      const remedy = record ?? 'set `zone` of the site and delegate it; see docs/guides/dns.md.';
      return failure(`the wildcard ${name} cannot be validated`, `To allow DNS-01, ${remedy}`);
    }
    return ok(`${name} is validated by HTTP-01 on port 80${record ? `; for DNS-01, ${record}` : ''}`);
  });
}
