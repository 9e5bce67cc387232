import { execFileSync, spawn } from 'node:child_process';
import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { Namespace } from '../../bench/race/network/namespaces.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { http, until } from '../../e2e/daemon.ts';
import { startUnbound } from '../../support/unbound.ts';

// Three real PoPs with default settings, each in a network namespace, and a real unbound. The namespace of this process
// routes between them, and has no way out. So they can have addresses that GeoIP databases know.

/** Networks in Germany, the United States and Singapore. */
const NETWORKS = ['85.214.0', '18.9.0', '165.21.0'];
export const POPS = NETWORKS.map((network) => `${network}.10`);
/** The address of the clients, their resolver and the origin, in Germany. */
const HERE = `${NETWORKS[0]}.1`;
export const ORIGIN_PORT = 8_000;
export const UNBOUND = '127.0.0.53';
export const GDNSD = '127.0.0.54';
export const ZONE = 'cdn.test';
/** The zone in which gdnsd prefers the first PoP while its health check passes. */
export const RIVAL_ZONE = 'rival.test';

export interface Lab extends TestCluster {
  readonly directory: string;
  /** Runs a shell command on the machine of the first PoP. */
  atFirst(command: string): void;
}

const shell = (command: string): void => void execFileSync('sh', ['-ec', command]);

export async function lookUp(server: string, name: string): Promise<string | undefined> {
  const resolver = new Resolver({ timeout: 2_000, tries: 1 });
  resolver.setServers([server]);
  if (POPS.includes(server)) resolver.setLocalAddress(HERE);
  return (await resolver.resolve4(name).catch(() => []))[0];
}

/** Requests a path, whose `~NUMBER` is its size. */
export async function get(
  address: string | undefined,
  path: string,
  timeoutMs = 3_000,
  client = HERE,
): Promise<'hit' | 'miss' | 'failed'> {
  if (address === undefined) return 'failed';
  const response = await http({
    url: `http://${address}${path}`,
    headers: { host: ZONE, 'x-forwarded-for': client },
    localAddress: HERE,
    timeoutMs,
  }).catch(() => undefined);
  if (response?.status !== 200) return 'failed';
  return response.headers['cache-status']?.includes('; hit') ? 'hit' : 'miss';
}

export async function openLab(directory: string, flags: readonly string[]): Promise<Lab> {
  shell('ip link set lo up; echo 1 > /proc/sys/net/ipv4/ip_forward');
  const machines = NETWORKS.map((network, at) => {
    const machine = new Namespace();
    shell(
      `ip link add pop${at} up type veth peer name uplink netns ${machine.path}; ip address add ${network}.1/24 dev pop${at}`,
    );
    machine.within(() =>
      shell(
        `ip link set lo up; ip link set uplink up; ip address add ${POPS[at]}/24 dev uplink; ip route add default via ${network}.1`,
      ),
    );
    return machine;
  });
  const origin = createServer(({ url = '' }, response) => {
    const body = Buffer.alloc(Number(/~(\d+)/.exec(url)?.[1] ?? 1_000), url);
    response.setHeader('cache-control', 'max-age=86400').end(body);
  });
  await once(origin.listen(ORIGIN_PORT, HERE), 'listening');
  const cluster = await startCluster(directory, POPS.length, {
    origin: `http://${HERE}:${ORIGIN_PORT}`,
    addresses: POPS,
    charter: (toml) => `regions = ["r2", "r1", "r0"]\n${toml.slice(toml.indexOf('[[sites]]'))}`,
    launcher: (at) => ['nsenter', `--net=${machines[at]!.path}`],
    flags: (at) => ['--http', ':80', '--http-trusted', HERE, '--dns', `${POPS[at]}:53`, ...flags],
  });
  await cluster.meshed();
  startUnbound(
    join(directory, 'unbound.conf'),
    [`interface: ${UNBOUND}`, `outgoing-interface: ${HERE}`, 'do-not-query-localhost: no'],
    { [ZONE]: POPS, [RIVAL_ZONE]: [GDNSD] },
  );
  await until(
    'unbound finds the nearest PoP',
    async () => (await lookUp(UNBOUND, `${Date.now()}.${ZONE}`)) === POPS[0],
  );
  return { ...cluster, directory, atFirst: (command) => machines[0]!.within(() => shell(command)) };
}

/** Starts gdnsd, which requests `path` every 5 s, and gives up on a PoP after `failures`. */
export async function startGdnsd({ directory }: Lab, path: string, failures: number): Promise<void> {
  const folder = join(directory, 'gdnsd');
  mkdirSync(join(folder, 'zones'), { recursive: true });
  writeFileSync(
    join(folder, 'config'),
    `options => { listen => ${GDNSD}, run_dir => ${folder}/run, state_dir => ${folder}/state }
service_types => { web => { plugin => http_status, vhost => ${ZONE}, url_path => ${path}, interval => 5, timeout => 3, up_thresh => 2, ok_thresh => 2, down_thresh => ${failures} } }
plugins => { simplefo => { pops => { service_types => web, primary => ${POPS[0]}, secondary => ${POPS[1]} } } }
`,
  );
  writeFileSync(
    join(folder, 'zones', RIVAL_ZONE),
    `@ SOA ns hostmaster 1 7200 1800 259200 60\n@ NS ns\nns A ${GDNSD}\n* 30 DYNA simplefo!pops\n`,
  );
  spawn('gdnsd', ['-c', folder, 'start'], { stdio: 'ignore' });
  await until('gdnsd answers', async () => (await lookUp(GDNSD, `www.${RIVAL_ZONE}`)) === POPS[0]);
}
