import { execFileSync, spawn } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Result } from '../../../../node/admin/rpc/methods/methods.ts';
import { awaitReady, type Daemon, http, PRESAGE, until } from '../../../e2e/daemon.ts';
import { isMeshed, mapOf, outputOf } from '../../race/contenders/presage.ts';
import { NODE_WITHOUT_PRIORITY } from '../../race/isolation.ts';
import { addressOf } from '../../race/network/ports.ts';
import { ORIGIN, shrunk } from '../../race/worlds.ts';
import { oldLog } from '../audience.ts';
import { ORIGIN_ADDRESS } from '../origin.ts';
import { fillPresage } from '../prefill.ts';
import { LIVE, WORLD } from '../program.ts';
import { namesOf } from '../resolvers.ts';
import { FEED, hostOf, PLAYLIST, RULE, SITES, type Site, stockOf, zoneOf } from '../site.ts';
import { type Cdn, CONTENDERS, type Stage, storePattern } from './cdn.ts';

const PRESETS: Record<Site, string> = { www: 'static', video: 'vod', live: 'hls' };
/** Filling the stores needs the secret of the site. */
const SECRET = Buffer.alloc(32, 'premiere');

/** GeoIP does not know these addresses, so the charter has the same map as gdnsd. */
const charterOf = ({ hasForecasts, hasFeed, pops, site: further }: Stage, rule: string): string =>
  [
    ...mapOf(shrunk(WORLD, pops.length)),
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

const dataOf = (pop: number): string => WORLD.pops[pop]!;

const launch = ({ network, directory }: Stage, site: number, words: readonly string[]) =>
  network.at(site, () =>
    spawn('setpriv', [...NODE_WITHOUT_PRIORITY, PRESAGE, ...words], {
      cwd: directory,
      stdio: ['ignore', 'pipe', 'pipe'],
    }),
  );

function start(stage: Stage, pop: number, flags: readonly string[]): Promise<Daemon> {
  const link = `--capacity-bandwidth=${WORLD.linksMbit[pop]! / 8}MB/s`;
  const data = join(stage.directory, dataOf(pop));
  const words = ['start', `--data-dir=${data}`, '--http=:80', link, ...flags];
  return awaitReady(launch(stage, pop, words), data);
}

async function meshed(starts: readonly Promise<Daemon>[]): Promise<Daemon[]> {
  const all = await Promise.all(starts);
  for (const daemon of all)
    await until('every PoP is connected to every other', () => isMeshed(daemon, all.length));
  return all;
}

function apply(stage: Stage, rule: string, ...flags: string[]): Promise<string> {
  writeFileSync(join(stage.directory, 'operator/charter.toml'), charterOf(stage, rule));
  return outputOf(launch(stage, ORIGIN, ['apply', 'operator/charter.toml', ...flags]));
}

/** Follows the tutorial "From one machine to three", imports the old logs, and fills the stores. Returns each PoP's flags. */
async function install(stage: Stage): Promise<string[][]> {
  const atFirst = (...words: string[]) => outputOf(launch(stage, 0, [...words, `--data-dir=${dataOf(0)}`]));
  const identities = [
    [
      `--name=${WORLD.pops[0]}`,
      `--address=${addressOf(0)}`,
      `--origin=http://${ORIGIN_ADDRESS}`,
      `--zone=${zoneOf('www')}`,
    ],
  ];
  const starts = [start(stage, 0, identities[0]!)];
  await starts[0];
  for (const pop of stage.pops.slice(1)) {
    identities.push([`--join=${await atFirst('invite', `${WORLD.pops[pop]}@${addressOf(pop)}`)}`]);
    starts.push(start(stage, pop, identities[pop]!));
  }
  const empty = await meshed(starts);
  // The first PoP had one site for all hosts.
  await apply({ ...stage, ...CONTENDERS.presage }, '', '--force', '--now');
  await Promise.all(stage.pops.map(storePattern));
  writeFileSync(join(stage.directory, 'access.log'), oldLog(Date.now(), stage.pops));
  await atFirst('ingest', 'access.log', `--host=${hostOf('www')}`);
  await Promise.all(empty.map((daemon) => daemon.stop()));
  const site = { host: hostOf('www'), secret: SECRET };
  return Promise.all(
    identities.map(async (flags, pop) => [
      ...flags,
      `--storage-budget=${await fillPresage(join(stage.directory, dataOf(pop)), site, stockOf(pop))}B`,
    ]),
  );
}

/** Starts from a copy of the stopped cluster, because its installation takes longer than the run. */
export async function startPresage(stage: Stage): Promise<Cdn> {
  const { directory, keep } = stage;
  const copy = (from: string, to: string) => execFileSync('cp', ['-a', `${from}/.`, to]);
  const [saved, flagsFile] = [join(keep, 'cluster'), join(keep, 'cluster.json')];
  if (existsSync(flagsFile)) copy(saved, directory);
  else {
    const installed = await install(stage);
    copy(directory, saved);
    writeFileSync(flagsFile, JSON.stringify(installed));
  }
  const flags: string[][] = JSON.parse(readFileSync(flagsFile, 'utf8'));
  const pops = await meshed(flags.map((own, pop) => start(stage, pop, own)));
  await apply(stage, '', '--force', '--now');

  return {
    processes: pops.map((daemon) => [daemon.process]),
    published: async () => undefined,
    purge: (path) => pops[0]!.rpc('purge', { url: hostOf('www') + path }),
    async announce(at) {
      const bandwidth = (LIVE.viewers * LIVE.segmentBytes * 1000) / LIVE.segmentMs;
      const event = { url: hostOf('live') + PLAYLIST, at, region: WORLD.pops[LIVE.region], bandwidth };
      if (stage.isTold) await pops[0]!.rpc('announce', event);
    },
    changeRule: () =>
      apply(stage, `{ path = ["${RULE.folder}*"], responseHeaders.${RULE.name} = "${RULE.value}" }`),
    stored: async (pop) => (await pops[pop]!.rpc<Result<'status'>>('status')).storage.replicas,
    details: async (pop) => ({
      log: pops[pop]!.log(),
      metrics: (await http({ socketPath: join(directory, dataOf(pop), 'rpc.sock'), path: '/metrics' })).text,
      'gain.json': JSON.stringify(await pops[pop]!.rpc('gain'), undefined, 2),
      'accuracy.json': JSON.stringify(await pops[pop]!.rpc('accuracy'), undefined, 2),
    }),
  };
}
