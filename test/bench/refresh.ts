import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, type HttpResponse, http } from '../e2e/daemon.ts';
import { bodyOf } from '../e2e/origin.ts';

const POPS = 5;
const MEASURED_MS = 1000 * Number(process.env.REFRESH_SECONDS ?? 300);
/** Load before the measurement: two requests for each resource, and one epoch in which the PoPs report them. */
const WARM_UP_MS = 90_000;
/** Signal that one PoP receives halfway, such as SIGKILL. Its clients move to another PoP. */
const FAULT = process.env.REFRESH_FAULT as NodeJS.Signals | undefined;
const ORIGIN_MS = 100;
/** Resources per group. Half of them are too large to be sent with an offer. */
const RESOURCES = 10;

interface Load {
  readonly load: string;
  /** Requests per lifetime in the whole cluster. They go to the PoPs in rotation. */
  readonly rate: number;
  readonly isRandom?: boolean;
  readonly changes?: boolean;
  /** Responses with `Vary: Cookie` are never refreshed, so they show the behavior without it. */
  readonly isControl?: boolean;
}

const LOADS: readonly Load[] = [
  { load: 'twice at each PoP, no refresh', rate: 2 * POPS, isControl: true },
  { load: 'twice at each PoP', rate: 2 * POPS },
  { load: 'twice at each PoP, changing content', rate: 2 * POPS, changes: true },
  { load: 'twice at each PoP, random times', rate: 2 * POPS, isRandom: true },
  { load: 'twice in the cluster', rate: 2 },
  { load: 'twice in the cluster, random times', rate: 2, isRandom: true },
];

interface Group extends Load {
  readonly lifetimeS: number;
  requests: number;
  /** Requests that found a stored response, but had to wait for its revalidation. */
  waited: number;
  /** Requests that found no stored response. */
  missed: number;
  originRequests: number;
}

/** Serves `/GROUP/RESOURCE`, and counts the requests for each group. */
async function startOrigin(groups: readonly Group[]) {
  const server = createServer(async ({ url = '', headers }, response) => {
    const [, index = 0, resource = 0] = url.split('/').map(Number);
    const group = groups[index];
    if (!group) return void response.writeHead(404).end();
    group.originRequests += 1;
    await sleep(ORIGIN_MS);
    const version = group.changes ? Math.floor(Date.now() / 1000 / group.lifetimeS) : 1;
    const etag = `"${version}"`;
    const fields = {
      etag,
      'cache-control': `max-age=${group.lifetimeS}`,
      ...(group.isControl && { vary: 'cookie' }),
    };
    if (headers['if-none-match'] === etag) response.writeHead(304, fields).end();
    else response.writeHead(200, fields).end(bodyOf(url, version, resource % 2 === 0 ? 4_000 : 200_000));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return server;
}

/** Requests a path from the PoP whose turn it is, or from another one if that PoP is killed meanwhile. */
function get(pops: readonly Daemon[], turn: number, path: string): Promise<HttpResponse> {
  const pop = pops[turn % pops.length];
  return http({ url: `${pop?.ready.http}${path}`, headers: { host: 'files.example' } }).catch((error) =>
    pop?.process.killed && !pops.includes(pop) ? get(pops, turn, path) : Promise.reject(error),
  );
}

async function requestUntil(end: number, pops: readonly Daemon[], group: Group, path: string, seed: number) {
  const random = seededRandom(seed);
  const gapMs = (1000 * group.lifetimeS) / group.rate;
  let at = performance.now() + gapMs * random.float();
  for (let turn = seed; at < end; turn += 1) {
    await sleep(Math.max(0, at - performance.now()));
    const { status, headers } = await get(pops, turn, path);
    if (status !== 200) throw new Error(`${path}: status ${status}`);
    const [, why] = /fwd=([\w-]+)/.exec(headers['cache-status'] ?? '') ?? [];
    group.requests += 1;
    if (why) group[why.endsWith('miss') ? 'missed' : 'waited'] += 1;
    at += group.isRandom ? -gapMs * Math.log(1 - random.float()) : gapMs;
  }
}

async function measure(groups: readonly Group[], pops: Daemon[]): Promise<void> {
  const end = performance.now() + WARM_UP_MS + MEASURED_MS;
  const clients = groups.flatMap((group, index) =>
    Array.from({ length: RESOURCES }, (_, n) =>
      requestUntil(end, pops, group, `/${index}/${n}`, index * RESOURCES + n + 1),
    ),
  );
  const direct = async () => {
    await sleep(WARM_UP_MS);
    for (const group of groups)
      Object.assign(group, { requests: 0, waited: 0, missed: 0, originRequests: 0 });
    if (!FAULT) return;
    await sleep(MEASURED_MS / 2);
    pops.pop()?.process.kill(FAULT);
  };
  await Promise.all([...clients, direct()]);
}

/** Steady load on five real PoPs: how many clients wait for a revalidation, and how many requests reach the origin. */
export async function run({ json }: { json: boolean }) {
  const groups = [10, 60].flatMap((lifetimeS) =>
    LOADS.map(
      (load): Group => ({ ...load, lifetimeS, requests: 0, waited: 0, missed: 0, originRequests: 0 }),
    ),
  );
  const directory = mkdtempSync(join(tmpdir(), 'presage-'));
  const server = await startOrigin(groups);
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const cluster = await startCluster(directory, POPS, { exactSources: true, origin, epoch: '30s' });
  try {
    await cluster.meshed();
    await measure(groups, [...cluster.pops]);
  } finally {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    server.close();
    rmSync(directory, { recursive: true, force: true });
  }
  const rows = groups.map(({ load, lifetimeS, requests, waited, missed, originRequests }) => ({
    load,
    lifetimeS,
    requests,
    waited,
    missed,
    originPerLifetime: Number(((originRequests * lifetimeS * 1000) / MEASURED_MS / RESOURCES).toFixed(2)),
  }));
  if (!json) console.table(rows);
  const [peer = 0, ours = 0] = rows.map(({ originPerLifetime }) => originPerLifetime);
  return {
    name: 'refresh',
    unit: 'origin requests per lifetime of 10 s',
    ours,
    peer,
    ratio: ours / peer,
    runs: [ours],
    rows,
  };
}
