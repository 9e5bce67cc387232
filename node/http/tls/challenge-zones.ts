import { Resolver } from 'node:dns/promises';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { isInZone } from '../../../protocol/routing/text-record.ts';
import { type Endpoint, printEndpoint } from '../../config/units.ts';

const ALIASES_MAX = 5;
const QUERY_MS = 2_000;

const bare = (name: string): string => name.toLowerCase().replace(/\.$/, '');

/** Returns the zones in which Presage can answer challenges. The root zone is a default that nobody delegates. */
export function challengeZones(apexes: readonly string[], { sites }: Pick<Charter, 'sites'>): string[] {
  const zones = [...sites.flatMap(({ zone }) => zone ?? []), ...apexes].map(bare);
  return [...new Set(zones)].filter((zone) => zone !== '');
}

/**
 * Returns the name in one of `zones` at which a query for `name` ends: `name` itself, or the target of its CNAME
 * records. Returns `undefined` if there is none, or if `server`, by default the system's resolver, fails.
 */
export async function nameInZones(
  name: string,
  zones: readonly string[],
  server: Endpoint | string | undefined,
): Promise<string | undefined> {
  if (zones.length === 0) return undefined;
  const resolver = new Resolver({ timeout: QUERY_MS, tries: 2 });
  if (server) resolver.setServers([typeof server === 'string' ? server : printEndpoint(server)]);
  let current = name;
  for (let aliases = 0; !zones.some((zone) => isInZone(current, zone)); aliases++) {
    const [target] = aliases < ALIASES_MAX ? await resolver.resolveCname(current).catch(() => []) : [];
    if (target === undefined) return undefined;
    current = bare(target);
  }
  return current;
}
