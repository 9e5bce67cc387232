import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../../e2e/cluster.ts';
import { scratch, until } from '../../e2e/daemon.ts';
import { addressesFor } from '../../e2e/dns/resolver.ts';
import { startOrigin } from '../../e2e/origin.ts';
import { mmdb, type RecordFields } from '../../unit/dns/mmdb.ts';

const [EAST, WEST] = ['127.0.9.1', '127.0.9.2'];

it('routes by the city files of both vendors, reloads them, and names two PoPs on request', async () => {
  const origin = await startOrigin();
  onTestFinished(() => origin.close());
  const directory = scratch(onTestFinished);
  const file = join(directory, 'cities.mmdb');
  const place = (country: RecordFields) =>
    writeFileSync(file, mmdb([{ network: '198.51.100.0/24', country }]));
  place({ country: { iso_code: 'US' }, location: { latitude: 34.05, longitude: -118.24 } });
  const cluster = await startCluster(directory, 2, {
    origin: origin.url,
    addresses: [EAST, WEST],
    charter: (toml) => toml.replaceAll('= 50', '= 40'),
    flags: (at) => [
      '--geo-database',
      file,
      '--geo-position',
      ['40.7,-74', '37.8,-122.4'][at]!,
      '--dns-threads',
      `${at + 1}`,
    ],
  });
  onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
  const answers = async () =>
    (await Promise.all(cluster.pops.map((pop) => addressesFor(pop, 'cdn.test', '198.51.100.0')))).map((all) =>
      all.sort().join(),
    );
  const allName = (addresses: string) =>
    until(`both PoPs name ${addresses}`, async () => (await answers()).every((one) => one === addresses));
  await allName(WEST);

  place({ country_code: 'US', latitude: 42.36, longitude: -71.06 });
  for (const pop of cluster.pops) pop.process.kill('SIGHUP');
  await allName(EAST);
  expect(await cluster.pops[0]!.rpc('dns.route', { address: '198.51.100.7' })).toMatchObject({
    by: 'position',
    position: [42.36, -71.06],
  });

  await cluster.updateCharter(0, (toml) => `${toml}dnsPops = 2\n`);
  await allName(`${EAST},${WEST}`);
});
