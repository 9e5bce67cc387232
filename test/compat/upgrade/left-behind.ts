import { createSocket } from 'node:dgram';
import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { join } from 'node:path';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { CHECKOUT, Cluster, HOST, type Pop, run, statusOf } from './cluster.ts';
import type { Origin } from './load.ts';
import type { Report } from './report.ts';

/** Runs one PoP of a release that cannot follow among three of the checkout, and checks that they all say so. */
export async function leftBehind(old: string, directory: string, origin: Origin, report: Report) {
  const cluster = new Cluster(directory, origin.url, 4);
  await cluster.found(old);
  await cluster.start([CHECKOUT, CHECKOUT, CHECKOUT, old]);
  const current = cluster.pops.slice(0, -1);
  const [first, behind] = [cluster.pops[0]!, cluster.pops.at(-1)!];
  const problem = `${behind.name} cannot follow the cluster`;
  const config = ['--config', join(first.directory, 'presage.toml')];

  await report.eventually('the others are ready, decide together, and report it in status', async () =>
    (await Promise.all(current.map(statusOf))).every(
      ({ ready, mode, lacks }) =>
        ready && mode === 'agreed' && lacks.some((lack) => lack.startsWith(problem)),
    ),
  );
  report.quote((await statusOf(first)).lacks);

  await report.eventually('it reports that itself, and uses none of the others', async () => {
    const { lacks, peers } = await statusOf(behind);
    const isNamed = ({ name }: Pop) => lacks.some((lack) => lack.startsWith(`${name} cannot follow`));
    return peers.connected === 0 && current.every(isNamed);
  });
  report.quote((await statusOf(behind)).lacks);

  const resolver = await refusingResolver();
  const doctor = await run(CHECKOUT, [
    'doctor',
    ...config,
    '--resolver',
    `127.0.0.1:${resolver.address().port}`,
  ]);
  resolver.close();
  const findings = doctor.out.split('\n').filter((line) => line.includes(problem));
  report.check('doctor reports it as an error', findings.length === 1 && /error/.test(findings[0]!));
  report.quote(findings);

  const { problems } = await first.daemon.rpc<Result<'overview'>>('overview');
  const rows = problems.filter(({ what }) => what.includes(behind.name));
  report.check('the dashboard has one row for it', rows.length === 1 && rows[0]!.what === problem);
  report.quote(rows.map(({ what, effect, remedy }) => `${what}. ${effect} ${remedy}`));

  const purge = await run(CHECKOUT, ['purge', '--tag', 'any', '--wait', ...config]);
  const isNamed = new RegExp(`${behind.name} +missing +PEER_INCOMPATIBLE`).test(purge.out);
  report.check('a purge names it, and exits with 1', isNamed && purge.code === 1);
  report.quote(purge.out.trim().split('\n'));

  const answers = new Set<string>();
  for (const { address } of current) {
    const client = new Resolver();
    client.setServers([`${address}:${cluster.ports.dns}`]);
    for (let query = 0; query < 10; query += 1)
      for (const one of await client.resolve4(HOST)) answers.add(one);
  }
  report.check(
    `DNS sends the clients of its region to ${[...answers].sort().join(', ')}`,
    !answers.has(behind.address),
  );
  await cluster.stop();
}

/** Keeps `doctor` from asking the system's resolver about the zone. */
async function refusingResolver() {
  const socket = createSocket('udp4', (query, { port, address }) => {
    query.writeUInt16BE(0x8185, 2);
    socket.send(query, port, address);
  });
  await once(socket.bind(0, '127.0.0.1'), 'listening');
  return socket;
}
