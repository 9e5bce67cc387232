import { readFile, writeFile } from 'node:fs/promises';
import { Agent, get } from 'node:http';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { type Daemon, http, startDaemon, until } from '../../e2e/daemon.ts';
import { byWrk } from '../http-load.ts';
import { median } from '../statistics.ts';

export const HOST = 'files.example';
/** Number of responses that share a surrogate key and a prefix. */
const GROUP = 100_000;
export const groupOf = (n: number): string => `group-${Math.floor(n / GROUP)}`;
export const pathOf = (n: number): string => `/1000/${groupOf(n)}/${n}`;

/** Time for which hits are watched after a purge, ms. */
const WATCH_MS = 3_000;
const ROUNDS = 5;

/** Reads a number from a file of /proc. */
export async function procField(file: string, name: string): Promise<number> {
  const line = (await readFile(file, 'utf8')).split('\n').find((text) => text.startsWith(`${name}:`));
  return Number(line?.split(/\s+/)[1] ?? 0);
}

const storedAt = async (daemon: Daemon): Promise<number> =>
  (await daemon.rpc<{ storage: { replicas: number } }>('status')).storage.replicas;

function isHit(daemon: Daemon, agent: Agent, n: number): Promise<boolean> {
  return new Promise((resolve, reject) => {
    get(`${daemon.ready.http}${pathOf(n)}`, { agent, headers: { host: HOST } }, (response) => {
      response.resume().on('end', () => resolve(/; hit/.test(String(response.headers['cache-status']))));
    }).on('error', reject);
  });
}

/** Purges the group of response `n`. Returns the longest wait for another response meanwhile, ms. */
async function purgeStall(daemon: Daemon, params: object, n: number, other: number): Promise<number> {
  const agent = new Agent({ keepAlive: true });
  // These requests also fill the memory tier, which a purge has to search.
  let hits = 0;
  for (let i = 0; i < 5_000; i += 1) hits += Number(await isHit(daemon, agent, n - i));
  if (hits < 4_900) throw new Error(`only ${hits} of 5,000 responses were stored before the purge`);
  await isHit(daemon, agent, other);
  const purging = daemon.rpc('purge', params).then(async () => {
    for (const purged of [n, n - GROUP / 2])
      if (await isHit(daemon, agent, purged)) throw new Error('a purged response was served');
  });
  let longest = 0;
  for (const end = performance.now() + WATCH_MS; performance.now() < end;) {
    const began = performance.now();
    await isHit(daemon, agent, other);
    longest = Math.max(longest, performance.now() - began);
  }
  await purging;
  agent.destroy();
  return Math.round(longest);
}

/** Median rate of requests whose paths a Lua expression gives. */
async function requestRate(daemon: Daemon, path: (round: number) => string): Promise<number> {
  const script = join(daemon.dataDir, 'requests.lua');
  const rates: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    await writeFile(
      script,
      `n = 0\nfunction request() n = n + 1; return wrk.format(nil, ${path(round)}) end`,
    );
    const server = { process: daemon.process, url: daemon.ready.http ?? '' };
    rates.push((await byWrk(server, '/', [`Host: ${HOST}`], script)).rate);
  }
  return Math.round(median(rates));
}

/** Measures a real daemon on a data directory that contains `count` responses, numbered below `end`. */
export async function measureDaemon(dataDir: string, flags: readonly string[], count: number, end: number) {
  const began = performance.now();
  const elapsed = () => Math.round(performance.now() - began);
  const daemon = await startDaemon(dataDir, flags);
  try {
    const socketPath = join(dataDir, 'rpc.sock');
    await until(
      'the daemon is ready',
      async () => (await http({ socketPath, path: '/readyz' })).status === 200,
    );
    const readyMs = elapsed();
    await until('the table is complete', async () => (await storedAt(daemon)) >= count);
    const tableMs = elapsed();
    await setTimeout(10_000);
    const memory = async () => 1024 * (await procField(`/proc/${daemon.process.pid}/status`, 'RssAnon'));
    const idleBytesPerObject = Math.round((await memory()) / count);
    const [last, previous, other] = [end - 1, end - 1 - GROUP, end - 1 - 2 * GROUP];
    const prefix = `http://${HOST}/1000/${groupOf(previous)}/`;
    const purgeStallMs = {
      tag: await purgeStall(daemon, { tag: groupOf(last) }, last, other),
      prefix: await purgeStall(daemon, { prefix }, previous, other),
    };
    const missesPerSecond = await requestRate(daemon, (round) => `"/1000/new-${round}/" .. n`);
    const busyBytesPerObject = Math.round((await memory()) / count);
    return { readyMs, tableMs, idleBytesPerObject, busyBytesPerObject, purgeStallMs, missesPerSecond };
  } finally {
    await daemon.stop('SIGKILL');
  }
}
