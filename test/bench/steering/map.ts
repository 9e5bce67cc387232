import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { readLogFile } from '../../../node/ingest/logs/log-reader.ts';
import { COUNTRY_POSITIONS } from '../../../protocol/cluster/charter/countries.ts';
import { Geography } from '../../../protocol/cluster/charter/geography.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';
import { dataFile } from '../data-sets.ts';
import type { Row } from './cases.ts';

const CLUSTERS = ['DE US SG', 'DE US SG BR AU JP IN ZA GB'];

/** Returns the mean round trip between two countries, over the pings of RIPE Atlas in both directions. */
function readPings(): (a: string, b: string) => number {
  const rows = String(gunzipSync(readFileSync(dataFile('ripe-atlas-country-rtt.csv.gz'))))
    .split('\n')
    .map((line) => line.split(','));
  const pairs = Map.groupBy(rows, ([a, b]) => [a, b].sort().join());
  return (a, b) => {
    const both = pairs.get([a, b].sort().join()) ?? [];
    return (
      both.reduce((sum, [, , count, ms]) => sum + Number(count) * Number(ms), 0) /
      both.reduce((sum, [, , count]) => sum + Number(count), 0)
    );
  };
}

/** The mean round trip of CRAN's clients to PoPs in some countries, ms. Their own countries are taken as known. */
export async function roundTrips(): Promise<Row[]> {
  const msBetween = readPings();
  const weights = new Map<string, number>();
  for await (const batch of readLogFile(dataFile('cran-downloads-2014-05.tsv.gz'), { host: 'site' }))
    for (const country of batch.map(({ client }) => client.split('.').at(-1)!.toUpperCase()))
      weights.set(country, (weights.get(country) ?? 0) + 1);
  return CLUSTERS.map((pops) => {
    const regions = pops.split(' ') as RegionId[];
    const clients = [...weights].filter(([country]) =>
      regions.every((region) => msBetween(country, region) > 0),
    );
    const mean = (msOf: (country: string) => number) =>
      Number(
        (
          clients.reduce((sum, [country, weight]) => sum + weight * msOf(country), 0) /
          clients.reduce((sum, [, weight]) => sum + weight, 0)
        ).toFixed(1),
      );
    const routed = (nearest: boolean) =>
      mean((country) => {
        const geography = new Geography(
          { networks: [], countries: {}, defaultRegion: regions[0]!, nearest },
          () => ({ country, prefixLength: 0 }),
        );
        geography.place(
          regions.map((region) => ({ name: region, region, position: COUNTRY_POSITIONS.get(region) })),
        );
        return msBetween(country, geography.locateText('192.0.2.1').region);
      });
    return {
      pops,
      firstRegion: routed(false),
      nearest: routed(true),
      best: mean((country) => Math.min(...regions.map((region) => msBetween(country, region)))),
    };
  });
}
