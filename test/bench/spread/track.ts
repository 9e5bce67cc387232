// The first process of the namespaces of one race. It is the router, the origin and all clients.
import { execFile } from 'node:child_process';
import { hash } from 'node:crypto';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { PRESAGE } from '../../e2e/daemon.ts';
import { cpuSeconds } from '../processes.ts';
import { Clients } from '../race/client.ts';
import type { Server } from '../race/contenders/contender.ts';
import { startNginx } from '../race/contenders/nginx.ts';
import { startPresage } from '../race/contenders/presage.ts';
import { mountScratch, SCRATCH, serveIsolated } from '../race/isolation.ts';
import { bodyOf, type File, HOST, type Request } from '../race/loads/load.ts';
import { warmUpOf } from '../race/loads/singles.ts';
import { Network } from '../race/network/network.ts';
import { addressOf, CONTENDERS, type ContenderName, portOf } from '../race/network/ports.ts';
import { startOrigin } from '../race/origin.ts';
import type { Plan } from '../race/plan.ts';
import { ALL_POPS, ORIGIN, POPS, WORLDS } from '../race/worlds.ts';
import { mean, sum } from '../statistics.ts';
import { LINKS, type Round, type Rounds, type Task } from './plan.ts';

const PATIENCE_MS = 600_000;
const WARM_UP_S = 10;
const PATIENT =
  'proxy_buffers 16 64k; proxy_read_timeout 600s; proxy_cache_lock_timeout 600s; proxy_cache_lock_age 600s;';
const SLICED = 'slice 4m; proxy_cache_key $uri$slice_range; proxy_set_header Range $slice_range;';

interface Contender {
  readonly name: ContenderName;
  readonly servers: readonly Server[];
  /** Returns the wait, ms. Throws unless each byte is right. */
  get(request: Omit<Request, 'at'>): Promise<number>;
}

async function start(name: ContenderName, plan: Plan, network: Network): Promise<Contender> {
  const stage = { plan, network, directory: join(SCRATCH, name) };
  mkdirSync(stage.directory);
  await startOrigin(network, portOf(name, 'origin'), plan.load);
  const tuning = { hasShield: true, further: PATIENT + (name === 'nginx' ? '' : SLICED) };
  const servers = await (name === 'presage' ? startPresage(stage) : startNginx(name, stage, tuning));
  const clients = ALL_POPS.map((pop) => new Clients(addressOf(pop), portOf(name, 'http'), PATIENCE_MS));
  const get: Contender['get'] = async (request) => {
    const file = plan.load.files.get(request.path)!;
    const { ms, error } = await clients[request.pop]!.download({ at: 0, ...request }, file);
    if (error) throw new Error(`${name}: ${request.path} at PoP ${request.pop}: ${error}`);
    return ms;
  };
  return { name, servers, get };
}

async function preload({ servers: [first] }: Contender, path: string): Promise<number[]> {
  const began = performance.now();
  const flags = ['--wait', '--timeout=10m', `--data-dir=${join(SCRATCH, 'presage', first!.name)}`];
  await promisify(execFile)(process.execPath, [PRESAGE, 'preload', `http://${HOST}${path}`, ...flags]);
  return [performance.now() - began];
}

async function waitsOf(contender: Contender, { load, size }: Task, path: string): Promise<number[]> {
  if (load === 'preload' && contender.name === 'presage') return preload(contender, path);
  const waits = ALL_POPS.map(async (pop) => {
    await sleep(pop * (load === 'later' ? 1_000 : 20));
    const request = { pop, client: 1, path, ...(load === 'ranges' && { startBytes: size }) };
    if (pop !== 1 || (load !== 'quits' && load !== 'dies')) return [await contender.get(request)];
    await contender.get({ ...request, leavesAt: size / 4 });
    if (load === 'dies') contender.servers[pop]!.kill();
    return [];
  });
  return (await Promise.all(waits)).flat();
}

async function play(contender: Contender, task: Task, path: string, network: Network): Promise<Round> {
  const living = contender.servers.filter((_, pop) => task.load !== 'dies' || pop !== 1);
  const counted = async () => ({
    origin: network.sentBytes(contender.name, ORIGIN),
    firstPop: network.sentBytes(contender.name, 0),
    cpu: sum(await Promise.all(living.map(({ pid }) => cpuSeconds(pid)))),
  });
  const before = await counted();
  const waits = await waitsOf(contender, task, path);
  const after = await counted();
  return {
    lastS: Math.max(...waits) / 1000,
    meanS: mean(waits) / 1000,
    origin: (after.origin - before.origin) / task.size,
    firstPop: (after.firstPop - before.firstPop) / task.size,
    cpuMs: (1000 * (after.cpu - before.cpu)) / Math.min(POPS, living.length) / (task.size / 2 ** 20),
  };
}

function addFile(files: Map<string, File>, { load, size }: Task, round: number): string {
  const file = { size, name: `round ${round}` };
  const digest = load === 'layer' && hash('sha256', bodyOf('', file, 0));
  const path = digest ? `/v2/app/blobs/sha256:${digest}` : `/builds/${round}.bin`;
  files.set(path, file);
  return path;
}

await serveIsolated(async (task: Task): Promise<Rounds> => {
  mountScratch();
  const world = { ...WORLDS.global, ...LINKS[task.links] };
  const load = warmUpOf({ seed: 1, seconds: WARM_UP_S, warmUp: WARM_UP_S, rate: 5 });
  const budget = 2 ** 31 + task.rounds * task.size;
  const plan = {
    world,
    load,
    warmUpMs: 0,
    budget,
    epochS: 30,
    contenders: CONTENDERS,
    site: '',
    isEvent: true,
  };
  const network = new Network(world);
  await network.ready;
  const contenders = await Promise.all(CONTENDERS.map((name) => start(name, plan, network)));
  const warmUp = ({ get }: Contender) => load.requests.map((one) => sleep(one.at).then(() => get(one)));
  await Promise.all(contenders.flatMap(warmUp));
  const rounds: Rounds = { nginx: [], 'nginx-shield': [], presage: [] };
  for (let round = 0; round < task.rounds; round++) {
    const path = addFile(load.files, task, round);
    await sleep(1_000);
    // Each contender has links of its own, and nginx takes little processor time.
    await Promise.all(
      contenders.map(async (one) => rounds[one.name].push(await play(one, task, path, network))),
    );
  }
  return rounds;
});
