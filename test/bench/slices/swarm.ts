import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../e2e/daemon.ts';
import { MIB } from '../../support/file-origin.ts';
import { say } from '../processes.ts';
import { download, HOST, tagOf, untilStored, type VideoCluster, withCluster } from './cluster.ts';

const SLICES = Number(process.env.BENCH_MIB ?? 128);
const MBITS = Number(process.env.BENCH_MBITS ?? 40);
const MINIMUM_S = (8 * SLICES * MIB) / (MBITS * 1e6);
const BRIDGE = '10.99.0.100';
const ADDRESSES = Array.from({ length: 9 }, (_, index) => `10.99.0.${index + 1}`);
const TORRENT_PORT = 6881;
const TRACKER_PORT = 6969;

const enter = (host: ChildProcess | undefined) => ['nsenter', '--net', '--target', String(host?.pid)];
const shell = (script: string) => execFileSync('sh', ['-ec', script]).toString();

/** Creates a network namespace on the bridge. It exists while the returned process runs. */
async function createHost(address: string, index: number): Promise<ChildProcess> {
  const host = spawn('unshare', ['--net', 'sh', '-c', 'echo; exec cat']);
  await once(host.stdout, 'data');
  shell(`ip link add port${index} type veth peer name eth0 netns ${host.pid}
    ip link set port${index} master switch up
    ${enter(host).join(' ')} sh -ec 'ip address add ${address}/24 dev eth0; ip link set eth0 up; ip link set lo up'`);
  return host;
}

/** Limits the link of a host in both directions. */
function limitLink(host: ChildProcess, index: number): void {
  const limit = `root tbf rate ${MBITS}mbit burst 128k latency 20ms`;
  shell(`tc qdisc add dev port${index} ${limit}; ${enter(host).join(' ')} tc qdisc add dev eth0 ${limit}`);
}

const sentBytes = (index: number): number =>
  JSON.parse(shell(`ip -json -stats link show port${index}`))[0].stats64.rx.bytes;

/** Returns the seconds from the start of the first copy until all PoPs have an announced file. */
async function announce({ pops: [seed, ...others] }: VideoCluster, path: string): Promise<number> {
  await seed.rpc('announce', { url: HOST + path, at: Date.now() });
  await until('a copy starts', async () =>
    (await Promise.all(others.map((pop) => tagOf(pop, path)))).some(
      ({ replication }) => replication !== 'none',
    ),
  );
  const startedAt = performance.now();
  // Polling would slow down one PoP, and with it all that follow in the chain.
  await sleep(1000 * MINIMUM_S);
  await untilStored(others, path, SLICES);
  return (performance.now() - startedAt) / 1000;
}

/** Returns the seconds that aria2 needs from the first request to its tracker, or NaN if it is not installed. */
async function bitTorrent(hosts: readonly ChildProcess[], directory: string, film: Buffer): Promise<number> {
  if (['aria2c', 'mktorrent'].some((program) => spawnSync(program, ['--help']).error)) {
    say('for the comparison with BitTorrent, install aria2 and mktorrent');
    return Number.NaN;
  }
  const torrent = join(directory, 'film.torrent');
  mkdirSync(join(directory, '0'));
  writeFileSync(join(directory, '0', 'film'), film);
  execFileSync('mktorrent', [
    '-a',
    `http://${BRIDGE}:${TRACKER_PORT}/announce`,
    '-o',
    torrent,
    join(directory, '0', 'film'),
  ]);
  const joinedAt = new Map<string, number>();
  const tracker = createServer(({ socket: { remoteAddress = '' } }, response) => {
    const peers = [...joinedAt.keys()].flatMap((address) => [
      ...address.split('.').map(Number),
      TORRENT_PORT >> 8,
      TORRENT_PORT & 255,
    ]);
    if (!joinedAt.has(remoteAddress)) joinedAt.set(remoteAddress, performance.now());
    response.end(`d8:intervali5e5:peers${peers.length}:${String.fromCharCode(...peers)}e`, 'latin1');
  }).listen(TRACKER_PORT, BRIDGE);
  const completed = new Set<number>();
  const start = (index: number) => {
    const client = spawn('env', [
      ...[...enter(hosts[index]), 'aria2c', torrent, `--dir=${join(directory, String(index))}`, '--quiet'],
      ...[`--listen-port=${TORRENT_PORT}`, '--enable-dht=false', '--seed-ratio=0', '--file-allocation=none'],
      ...[
        `--no-proxy=${BRIDGE}`,
        `--stop-with-process=${process.pid}`,
        `--bt-request-peer-speed-limit=${MBITS}M`,
      ],
      index === 0 ? '--bt-seed-unverified' : '--on-bt-download-complete=/bin/echo',
    ]);
    client.stdout.once('data', () => completed.add(index));
    return client;
  };
  const clients = [start(0)];
  try {
    await until('the seed has joined', () => joinedAt.size > 0);
    for (let index = 1; index < hosts.length; index++) clients.push(start(index));
    await until('all clients have the file', () => completed.size === hosts.length - 1, 600_000);
    return (performance.now() - ([...joinedAt.values()][1] ?? 0)) / 1000;
  } finally {
    for (const client of clients) client.kill('SIGKILL');
    tracker.close();
  }
}

/** One PoP fills eight others. With equal links, the minimum is the time to send the file once. */
export async function swarm() {
  shell(`ip link add switch type bridge; ip address add ${BRIDGE}/24 dev switch; ip link set switch up`);
  const hosts = await Promise.all(ADDRESSES.map(createHost));
  const options = {
    originHost: BRIDGE,
    addresses: ADDRESSES,
    launcher: (index: number) => enter(hosts[index]),
  };
  return withCluster(hosts.length, options, async (cluster) => {
    const { origin, pops, directory, newPath } = cluster;
    const path = newPath();
    const film = origin.put(path, randomBytes(SLICES * MIB));
    await download(pops[0], path, film);
    await sleep(1_000);
    hosts.forEach(limitLink);
    const before = hosts.map((_, index) => sentBytes(index));
    return {
      unit: 's until eight PoPs have the file',
      ours: await announce(cluster, path),
      peer: MINIMUM_S,
      filesSent: before
        .map((bytes, index) => ((sentBytes(index) - bytes) / film.length).toFixed(2))
        .join(' '),
      repeatedOriginBytes: origin.repeatedBytes,
      bitTorrent: await bitTorrent(hosts, directory, film),
    };
  }).finally(() => {
    for (const host of hosts) host.kill();
  });
}
