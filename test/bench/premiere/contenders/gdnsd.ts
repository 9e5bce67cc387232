import { type ChildProcess, spawn } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { clientNetwork } from '../../race/loads/load.ts';
import { addressOf } from '../../race/network/ports.ts';
import { roundTripOf } from '../../race/worlds.ts';
import { LIVE, WORLD } from '../program.ts';
import { TTL_S } from '../resolvers.ts';
import { SITES, type Site, zoneOf } from '../site.ts';
import type { Stage } from './cdn.ts';

const byDistance = (pops: readonly number[], region: number) =>
  pops.toSorted((a, b) => roundTripOf(WORLD, region, a) - roundTripOf(WORLD, region, b));
const namesOf = (pops: readonly number[]) => pops.map((pop) => WORLD.pops[pop]).join(', ');
const resourceOf = (pops: readonly number[], targetOf: (pop: number) => string) =>
  `{ map => world, service_types => web, dcmap => { ${pops.map((pop) => `${WORLD.pops[pop]} => ${targetOf(pop)}`)} } }`;

/**
 * By default, gdnsd gives up on a PoP after 100 s. Here it checks about as Presage does. The resource `event` maps the
 * region of the live event to the next PoP, which was faster than to split it.
 */
const configOf = (pops: readonly number[], pop: number, home: string) => `
options => { listen => ${addressOf(pop)}, run_dir => ${home}/run, state_dir => ${home}/state }
service_types => { web => { plugin => http_status, url_path => /health, interval => 3, timeout => 2, up_thresh => 2, ok_thresh => 2, down_thresh => 3 } }
plugins => {
  geoip => {
    maps => { world => {
      datacenters => [${namesOf(pops)}]
      nets => { ${pops.map((region) => `${clientNetwork(region)} => [${namesOf(byDistance(pops, region))}]`)} }
    } }
    resources => {
      nearest => ${resourceOf(pops, addressOf)}
      event => ${resourceOf(pops, (one) => addressOf(one === LIVE.region ? byDistance(pops, one)[1]! : one))}
    }
  }
}`;

export function startGdnsd({ isTold, pops, network, directory }: Stage, pop: number): ChildProcess {
  const home = join(directory, `gdnsd-${pop}`);
  const recordsOf = (site: Site) => [
    '@ SOA ns0 hostmaster 1 7200 1800 259200 60',
    ...pops.flatMap((one) => [`@ NS ns${one}`, `ns${one} A ${addressOf(one)}`]),
    ...['@', '*'].map(
      (name) => `${name} ${TTL_S} DYNA geoip!${isTold && site === 'live' ? 'event' : 'nearest'}\n`,
    ),
  ];
  mkdirSync(join(home, 'zones'), { recursive: true });
  writeFileSync(join(home, 'config'), configOf(pops, pop, home));
  for (const site of SITES) writeFileSync(join(home, 'zones', zoneOf(site)), recordsOf(site).join('\n'));
  return network.at(pop, () => spawn('gdnsd', ['-c', home, 'start'], { stdio: 'ignore' }));
}
