// The first process of the namespaces of one contender. It is the router, the origin and all clients.
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { say } from '../processes.ts';
import { Clients, type Download } from '../race/client.ts';
import { startNginx } from '../race/contenders/nginx.ts';
import { startPresage } from '../race/contenders/presage.ts';
import { serveIsolated } from '../race/isolation.ts';
import { Network } from '../race/network/network.ts';
import { addressOf, portOf } from '../race/network/ports.ts';
import { startOrigin } from '../race/origin.ts';
import type { Plan } from '../race/plan.ts';
import { POPS, type World } from '../race/worlds.ts';
import type { Jobs } from './jobs.ts';

const SCRATCH = '/dev/shm';
/** The default of the charter. */
const EPOCH_S = 30;

export interface Heat extends Jobs {
  readonly lane: 'trails' | 'no-trails' | 'nginx-shield';
  readonly world: World;
  readonly out: string | undefined;
}

/** What the second jobs did. */
export interface Builds {
  /** By PoP. */
  readonly downloads: readonly (readonly Download[])[];
  readonly originRequests: number;
  /** See `Conditions.lateMs`. */
  readonly lateMs: number;
}

async function runBuilds({ lane, world, files, projects, out }: Heat): Promise<Builds> {
  execFileSync('mount', ['-t', 'tmpfs', 'builds', SCRATCH]);
  if (lane === 'no-trails')
    process.env.NODE_OPTIONS = `--import=${import.meta.resolve('./without-sequences.ts')}`;
  const name = lane === 'nginx-shield' ? lane : 'presage';
  const load = { files, requests: [] };
  const plan: Plan = {
    world,
    load,
    warmUpMs: 0,
    budget: 2 ** 30,
    epochS: EPOCH_S,
    contenders: [name],
    site: '',
  };
  const network = new Network(world);
  await network.ready;
  const fetches = await startOrigin(network, portOf(name, 'origin'), load);
  const stage = { plan, network, directory: SCRATCH };
  const servers = await (name === 'presage' ? startPresage(stage) : startNginx(name, stage));
  setPriority(-15);

  const build = async (paths: readonly string[], pop: number, client: number): Promise<Download[]> => {
    const clients = new Clients(addressOf(pop), portOf(name, 'http'));
    const downloads: Download[] = [];
    for (const path of paths) {
      const download = await clients.download({ at: 0, pop, client, path }, files.get(path)!);
      if (download.error) throw new Error(`${lane}: ${path} at ${world.pops[pop]}: ${download.error}`);
      downloads.push(download);
    }
    return downloads;
  };
  // The first jobs are not measured, so they run as near the origin as they can.
  await Promise.all(projects.map(({ first }, pop) => build(first, pop === 0 ? 1 : 0, pop)));
  say(`  ${lane}: the first jobs have ended after ${Math.round(performance.now() / 1000)} s`);
  // The other kinds of copies get their chance, with the summaries at the end of the epoch.
  if (name === 'presage') await sleep(1000 * (EPOCH_S + 3) - (Date.now() % (1000 * EPOCH_S)));
  network.resetCounters();
  const before = fetches.length;
  const downloads = await Promise.all(projects.map(({ second }, pop) => build(second, pop, POPS)));
  const builds = { downloads, originRequests: fetches.length - before, lateMs: network.lateMs() };
  say(`  ${lane}: the second jobs have ended after ${Math.round(performance.now() / 1000)} s`);
  if (out === undefined) return builds;
  for (const [pop, server] of servers.slice(0, POPS).entries()) {
    const paths = projects[pop]!.second;
    const lines = downloads[pop]!.map(
      ({ ms, status }, i) => `${Math.round(ms)}\t${files.get(paths[i]!)?.size}\t${status}\t${paths[i]}\n`,
    );
    for (const [extension, text] of Object.entries({ ...(await server.details()), tsv: lines.join('') }))
      writeFileSync(join(out, `${lane}.${server.name}.${extension}`), text);
  }
  return builds;
}

await serveIsolated(runBuilds);
