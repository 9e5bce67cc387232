import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Result } from '../../../../node/admin/rpc/methods/methods.ts';
import { awaitReady, type Daemon, http, until } from '../../../e2e/daemon.ts';
import { isMeshed, mapOf, outputOf, PRESAGE } from '../../race/contenders/presage.ts';
import { addressOf } from '../../race/network/ports.ts';
import { ALL_POPS, ORIGIN } from '../../race/worlds.ts';
import { fillPresage } from '../../size/prefill.ts';
import { oldLog } from '../audience.ts';
import { ORIGIN_ADDRESS } from '../origin.ts';
import { LIVE, WORLD } from '../program.ts';
import { namesOf } from '../resolvers.ts';
import { FEED, hostOf, PLAYLIST, RULE, SITES, type Site, stockOf, zoneOf } from '../site.ts';
import { type Cdn, type Stage, storePattern } from './cdn.ts';

const PRESETS: Record<Site, string> = { www: 'static', video: 'vod', live: 'hls' };
/** Filling the stores needs the secret of the site. */
const SECRET = randomBytes(32);

/** GeoIP does not know these addresses, so the charter has the same map as gdnsd. */
const charterOf = ({ hasForecasts, hasFeed, site: further }: Stage, rule: string): string =>
  [
    ...mapOf(WORLD),
    hasForecasts ? '' : 'horizon = "1s"',
    ...SITES.flatMap((site) => [
      '[[sites]]',
      `id = "${site}"`,
      `hosts = ${JSON.stringify([hostOf(site), ...namesOf(site)])}`,
      `origin = "http://${ORIGIN_ADDRESS}"`,
      `zone = "${zoneOf(site)}"`,
      `preset = "${PRESETS[site]}"`,
      further,
      site === 'live' ? 'overflow = true' : '',
      site === 'www' && hasFeed ? `watch = ["${FEED}"]` : '',
      site === 'www' ? `secret = "${SECRET.toString('hex')}"\nrules = [${rule}]` : '',
    ]),
  ].join('\n');

/** Follows the tutorial "From one machine to three", fills the stores, and imports the old logs. */
export async function startPresage(stage: Stage): Promise<Cdn> {
  const { network, directory } = stage;
  const dataOf = (pop: number) => join(directory, WORLD.pops[pop]!);
  const launch = (site: number, words: readonly string[]) =>
    network.at(site, () =>
      spawn(process.execPath, [PRESAGE, ...words], { cwd: directory, stdio: ['ignore', 'pipe', 'pipe'] }),
    );
  const command = (site: number, ...words: string[]) => outputOf(launch(site, words));
  const apply = (rule: string, ...flags: string[]) => {
    writeFileSync(join(directory, 'operator/charter.toml'), charterOf(stage, rule));
    return command(ORIGIN, 'apply', 'operator/charter.toml', ...flags);
  };
  const identities = [
    [
      `--name=${WORLD.pops[0]}`,
      `--address=${addressOf(0)}`,
      `--origin=http://${ORIGIN_ADDRESS}`,
      `--zone=${zoneOf('www')}`,
    ],
  ];
  const start = (pop: number, ...flags: string[]) => {
    const link = `--capacity-bandwidth=${WORLD.linksMbit[pop]! / 8}MB/s`;
    // Five PoPs share the cores, and each nginx has one worker too.
    const words = ['start', `--data-dir=${dataOf(pop)}`, '--http=:80', '--http-threads=1', link];
    return awaitReady(launch(pop, [...words, ...identities[pop]!, ...flags]), dataOf(pop));
  };
  const meshed = async (starts: Promise<Daemon>[]) => {
    const all = await Promise.all(starts);
    for (const daemon of all) await until('every PoP is connected to every other', () => isMeshed(daemon));
    return all;
  };

  const starts = [start(0)];
  await starts[0];
  for (const pop of ALL_POPS.slice(1)) {
    const token = await command(
      0,
      'invite',
      `${WORLD.pops[pop]}@${addressOf(pop)}`,
      `--data-dir=${dataOf(0)}`,
    );
    identities.push([`--join=${token}`]);
    starts.push(start(pop));
  }
  const empty = await meshed(starts);
  // The first PoP had one site for all hosts.
  await apply('', '--force', '--now');
  await Promise.all(ALL_POPS.map(storePattern));
  await Promise.all(empty.map((daemon) => daemon.stop()));
  const budgets = await Promise.all(
    ALL_POPS.map((pop) => fillPresage(dataOf(pop), { host: hostOf('www'), secret: SECRET }, stockOf(pop))),
  );
  const pops = await meshed(ALL_POPS.map((pop) => start(pop, `--storage-budget=${budgets[pop]}B`)));
  writeFileSync(join(directory, 'access.log'), oldLog(stage.seed, Date.now()));
  await command(0, 'ingest', 'access.log', `--host=${hostOf('www')}`, `--data-dir=${dataOf(0)}`);

  return {
    processes: pops.map((daemon) => [daemon.process]),
    published: async () => undefined,
    purge: (path) => pops[0]!.rpc('purge', { url: hostOf('www') + path }),
    async announce(at) {
      const bandwidth = (LIVE.viewers * LIVE.segmentBytes * 1000) / LIVE.segmentMs;
      const event = { url: hostOf('live') + PLAYLIST, at, region: WORLD.pops[LIVE.region], bandwidth };
      if (stage.isTold) await pops[0]!.rpc('announce', event);
    },
    changeRule: () => apply(`{ path = ["${RULE.folder}*"], responseHeaders.${RULE.name} = "${RULE.value}" }`),
    stored: async (pop) => (await pops[pop]!.rpc<Result<'status'>>('status')).storage.replicas,
    details: async (pop) => ({
      log: pops[pop]!.log(),
      metrics: (await http({ socketPath: join(dataOf(pop), 'rpc.sock'), path: '/metrics' })).text,
      'accuracy.json': JSON.stringify(await pops[pop]!.rpc('accuracy'), undefined, 2),
    }),
  };
}
