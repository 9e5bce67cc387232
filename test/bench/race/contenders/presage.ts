import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { createCharter, createFounders, createOperator, createPop } from '../../../../node/cluster/issue.ts';
import { awaitReady, type Daemon, http, PRESAGE, until } from '../../../e2e/daemon.ts';
import { NODE_WITHOUT_PRIORITY } from '../isolation.ts';
import { clientNetwork, HOST } from '../loads/load.ts';
import { addressOf, gatewayOf, portOf, type Service } from '../network/ports.ts';
import type { Plan } from '../plan.ts';
import { ORIGIN, roundTripOf, type World } from '../worlds.ts';
import type { Server, Stage } from './contender.ts';

/** Round trip within a region, for the charter, ms. */
const LOCAL_MS = 5;
/** Exit code of a command whose change is in effect, but has not reached every PoP. */
const UNACKNOWLEDGED = 5;
const CALLS = /^presage_peer_calls_total\{protocol="([^"]+)",side="called".*\} (\d+)$/gm;

const endpointOf = (site: number, service: Service) => `${addressOf(site)}:${portOf('presage', service)}`;
const metricsOf = async (pop: number) =>
  (await http({ url: `http://${endpointOf(pop, 'metrics')}/metrics` })).text;
const p2pOf = (pop: number) => `/ip4/${addressOf(pop)}/tcp/${portOf('presage', 'p2p')}`;

/** Returns the lines of a charter that describe a world. */
export function mapOf(world: World): string[] {
  const { pops } = world;
  const distancesOf = (from: number) =>
    pops.map((name, to) => `${name} = ${roundTripOf(world, from, to) || LOCAL_MS}`).join(', ');
  return [
    `regions = ${JSON.stringify(pops)}`,
    `networks = [${pops.map((name, pop) => `{ cidr = "${clientNetwork(pop)}", region = "${name}" }`)}]`,
    ...pops.map((name, pop) => `distances.${name} = { ${distancesOf(pop)} }`),
  ];
}

function charterOf(plan: Plan): string {
  return [
    'version = 1',
    `epoch = "${plan.epochS}s"`,
    ...mapOf(plan.world),
    '[[sites]]',
    'id = "www"',
    `hosts = ["${HOST}"]`,
    `origin = "http://${endpointOf(ORIGIN, 'origin')}"`,
    plan.site,
  ].join('\n');
}

/** Starts a cluster with default settings, and waits until all PoPs are connected. */
export async function startPresage({ plan, network, directory }: Stage): Promise<Server[]> {
  const operator = await createOperator({ directory, name: 'race' });
  const charter = await createCharter(operator, charterOf(plan));
  const identities = await Promise.all(
    plan.world.pops.map(async (name, pop) => {
      const fields = {
        name,
        region: name,
        addressesV4: [addressOf(pop)],
        http: portOf('presage', 'http'),
        dns: 0,
      };
      return { name, ...(await createPop(operator, fields, { now: Date.now() })) };
    }),
  );
  const founders = await createFounders(
    operator,
    identities.map(({ certificatePath }) => certificatePath),
  );
  const { speed = 1 } = plan.load;
  const offsetMs = Math.round((1 - speed) * Date.now());
  const starts = identities.map(({ name, keyPath, certificatePath }, pop) => {
    const flags = {
      'data-dir': join(directory, name),
      http: endpointOf(pop, 'http'),
      'http-trusted': gatewayOf(pop),
      dns: 'off',
      metrics: endpointOf(pop, 'metrics'),
      listen: p2pOf(pop),
      transfer: endpointOf(pop, 'transfer'),
      bootstrap: p2pOf(0),
      'cluster-key': keyPath,
      'cluster-certificate': certificatePath,
      'cluster-charter': charter.path,
      'cluster-founders': founders.path,
      'storage-budget': `${plan.budget}B`,
      'storage-max-object': `${Math.min(plan.budget, 2 ** 30)}B`,
      'clock-speed': speed,
      'clock-offset': `${offsetMs}ms`,
    };
    const words = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`);
    const child = network.at(pop, () =>
      spawn('setpriv', [...NODE_WITHOUT_PRIORITY, PRESAGE, 'start', ...words], {
        stdio: ['ignore', 'pipe', 'pipe'],
      }),
    );
    return awaitReady(child, flags['data-dir']);
  });
  const daemons = await Promise.all(starts);
  for (const daemon of daemons)
    await until('every PoP is connected to every other', () => isMeshed(daemon, daemons.length));
  return daemons.map((daemon, pop) => ({
    name: identities[pop]!.name,
    pid: daemon.process.pid,
    kill: () => void daemon.process.kill('SIGKILL'),
    calls: async () =>
      [...(await metricsOf(pop)).matchAll(CALLS)].map(([, protocol = '', count]) => [
        protocol,
        Number(count),
      ]),
    details: async () => ({
      log: daemon.log(),
      metrics: await metricsOf(pop),
      'gain.json': JSON.stringify(await daemon.rpc('gain'), undefined, 2),
      'accuracy.json': JSON.stringify(await daemon.rpc('accuracy'), undefined, 2),
    }),
  }));
}

/** Waits for the end of a command of Presage, and returns what it has printed. */
export async function outputOf(child: ChildProcessByStdio<null, Readable, Readable>): Promise<string> {
  const [out, err, [code]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'exit')]);
  if (code !== 0 && code !== UNACKNOWLEDGED)
    throw new Error(`presage ${child.spawnargs[2]}: exit code ${code}\n${out}${err}`);
  return out.trim();
}

export async function isMeshed(daemon: Daemon, pops: number): Promise<boolean> {
  const { peers } = await daemon.rpc<{ peers: { connected: number } }>('status');
  return peers.connected === pops - 1;
}
