import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { inLanes } from '../bystander/browsers.ts';
import { Client, type Ports } from './client.ts';
import type { Contender, Peak } from './contenders.ts';
import { pathOf } from './content.ts';
import type { Crowd, Group } from './crowd.ts';

export interface Failure {
  /** A status with its error code, or `cut`, `wrong` or `unfinished`. */
  readonly what: string;
  readonly waitedMs: number;
}

export interface Played extends Peak {
  readonly requests: number;
  readonly failures: readonly Failure[];
  readonly seconds: number;
}

/** The numbers of the files and networks of a group begin at a multiple of these. */
const STRIDE = { files: 1_000_000, networks: 8_192 };

const BEGUN_PER_TURN = 16;

const addressOf = (network: number, host: number): string =>
  `127.${16 + (network >> 8)}.${network & 255}.${1 + (host % 250)}`;

function pathsOf(group: Group, index: number, client: number): string[] {
  const set = group.wants === 'files' ? client % group.sets : client;
  const first = STRIDE.files * index + set * group.requests;
  return Array.from({ length: group.requests }, (_, at) => pathOf(group, first + at));
}

/** Requests each file once at every cache, from this machine's own address, which has no quotas. */
async function warm(group: Group, index: number, caches: readonly Ports[]): Promise<void> {
  const { mbit: _, cookie: __, ...quick } = { ...group, protocol: 'http' as const };
  for (const ports of caches) {
    const paths = Array.from({ length: group.sets }, (_, set) => pathsOf(group, index, set)).flat();
    const client = new Client(quick, ports, '127.0.0.1', 0);
    await inLanes(
      8,
      () => paths.length > 0,
      () => client.fetch(paths.pop() ?? ''),
    );
    client.close();
  }
}

/** Lets the clients come. Whatever is open after `limitSeconds` counts as unfinished. */
async function visit(groups: readonly Group[], caches: readonly Ports[], limitSeconds: number) {
  const failures: Failure[] = [];
  const clients: Client[] = [];
  // Begin only a few connections in each turn. Otherwise, this process would stall in the middle of their handshakes.
  let [turn, begun] = [Promise.resolve(), 0];
  const nextTurn = () => {
    if (++begun % BEGUN_PER_TURN === 0) turn = turn.then(() => setImmediate());
    return turn;
  };
  const run = async (group: Group, index: number, number: number) => {
    const { networks, arrival, atOnce } = group;
    const address = addressOf(STRIDE.networks * index + (number % networks), Math.floor(number / networks));
    const client = new Client(group, caches[number % caches.length] as Ports, address, number);
    clients.push(client);
    await sleep(1_000 * (arrival[0] + ((arrival[1] - arrival[0]) * number) / group.clients));
    const paths = pathsOf(group, index, number);
    const next = async () => {
      const startedAt = performance.now();
      const what = await client.fetch(paths.shift() ?? '');
      if (what) failures.push({ what, waitedMs: performance.now() - startedAt });
    };
    const lane = async () => {
      await nextTurn();
      while (paths.length > 0) await next();
    };
    await Promise.all(Array.from({ length: atOnce }, lane));
  };
  const leave = () => {
    for (const client of clients) client.close();
  };
  const late = setTimeout(leave, 1_000 * limitSeconds);
  // Like browsers, clients keep their connections after their last response.
  await Promise.all(
    groups.flatMap((group, index) => Array.from({ length: group.clients }, (_, at) => run(group, index, at))),
  );
  clearTimeout(late);
  leave();
  return failures;
}

/** Sends a crowd to new caches in front of a new origin. */
export async function play(crowd: Crowd, start: Contender, limitSeconds = 120): Promise<Played> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-crowd-'));
  const origin = fork(join(import.meta.dirname, 'origin.ts'), [JSON.stringify(crowd.origin)], {
    execArgv: [],
  });
  try {
    const [port] = await once(origin, 'message');
    const { caches, peak, stop } = await start(directory, `http://127.0.0.1:${port}`, crowd);
    try {
      for (const [index, group] of crowd.groups.entries()) if (group.isWarm) await warm(group, index, caches);
      const startedAt = performance.now();
      const failures = await visit(crowd.groups, caches, limitSeconds);
      const seconds = (performance.now() - startedAt) / 1_000;
      const requests = crowd.groups.reduce((all, group) => all + group.clients * group.requests, 0);
      return { requests, failures, seconds, ...(await peak()) };
    } finally {
      await stop();
    }
  } finally {
    origin.kill();
    await rm(directory, { recursive: true, force: true });
  }
}
