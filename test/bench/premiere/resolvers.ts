import { Resolver } from 'node:dns/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../e2e/daemon.ts';
import { startUnbound } from '../../support/unbound.ts';
import { clientAddress } from '../race/loads/load.ts';
import { addressOf } from '../race/network/ports.ts';
import { LIVE } from './program.ts';
import { SITES, type Site, zoneOf } from './site.ts';

/**
 * Each name of a zone has its own entry in the cache of unbound, so it stands for the resolver of one provider.
 * Each viewer of the live event has another one, so that DNS can divide them.
 */
const PROVIDERS: Record<Site, number> = { www: 10, video: 10, live: LIVE.viewers };
export const TTL_S = 30;
/** A provider has more customers than are played. Their lookups let unbound renew an entry just before it expires. */
const OTHERS_MS = 2_500;

export const namesOf = (site: Site): string[] =>
  Array.from({ length: PROVIDERS[site] }, (_, provider) => `p${provider}.${zoneOf(site)}`);

export const nameOf = (site: Site, client: number): string => namesOf(site)[client % PROVIDERS[site]]!;

export type LookUp = (name: string) => Promise<string>;

/** Starts the unbound of a region. All PoPs are its name servers. */
export async function startResolver(
  region: number,
  pops: readonly number[],
  directory: string,
): Promise<LookUp> {
  const address = clientAddress(region, 0);
  startUnbound(
    join(directory, `unbound-${region}.conf`),
    [
      `interface: ${address}`,
      `outgoing-interface: ${address}`,
      'access-control: 10.0.0.0/8 allow',
      'prefetch: yes',
    ],
    Object.fromEntries(SITES.map((site) => [zoneOf(site), pops.map(addressOf)])),
  );
  const resolve = async (name: string) => {
    // A Resolver has a cache of its own.
    const resolver = new Resolver({ timeout: 5_000, tries: 1 });
    resolver.setServers([address]);
    return (await resolver.resolve4(name))[0]!;
  };
  await until(
    `region ${region} is sent to its PoP`,
    async () => (await resolve(zoneOf('www'))) === addressOf(region),
  );
  return resolve;
}

/** Starts the lookups of the other customers. Their start decides when entries expire during the outage. */
export function playOthers(resolve: LookUp, region: number): void {
  for (const names of SITES.map(namesOf))
    for (const [provider, name] of names.entries())
      void sleep((1000 * TTL_S * provider) / names.length + 100 * region).then(() =>
        setInterval(() => resolve(name).catch(() => undefined), OTHERS_MS),
      );
}
