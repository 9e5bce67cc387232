import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Agent, request } from 'undici';
import { decimal, bytes as formatBytes, table } from '../../node/platform/terminal.ts';
import { hash32 } from '../../protocol/core/math/rendezvous.ts';
import { startCluster } from '../e2e/cluster.ts';
import { scratch, startDaemon } from '../e2e/daemon.ts';
import { FileOrigin, MIB } from '../support/file-origin.ts';
import type { BenchOptions, BenchResult } from './bench.ts';
import { readLog } from './traces.ts';

const NASA = 'nasa-http-1995-08-01.tsv';
const MACHINES = 3;
const CLIENTS = 8;
/** Time for the PoPs to find their location, real ms. */
const SETTLE_MS = 2_000;

/** The number of PoPs, the storage of each in that of a machine, and their flags. */
const SETUPS = {
  divided: { pops: MACHINES, shares: 1, flags: ['--cluster-location', 'fra'] },
  undivided: { pops: MACHINES, shares: 1, flags: [] },
  apart: { pops: MACHINES, shares: 1, flags: [], isApart: true },
  one: { pops: 1, shares: 1, flags: [] },
  triple: { pops: 1, shares: MACHINES, flags: [] },
} as const;

export const USAGE = `npm run bench -- location [SETUP…] [--log FILE] [--share N] [--json]
Replays a log at real daemons, and counts the requests that reach the origin. SETUP is one of:
  divided    three machines in one location
  undivided  three PoPs of a cluster without a location
  apart      three standalone PoPs, which share nothing
  one        one machine
  triple     one machine with the storage of three`;
export const FLAGS = {
  log: `Access log; default ${NASA} in PRESAGE_DATA. "catalogue" requests 900 files of 32 KiB three times instead`,
  share: 'Storage of a machine, as a share of all files; default 0.1',
  entries: 'Number of machines that have clients; default all',
  requests: 'Number of requests from the start of the log; default all',
};

interface Load {
  readonly sizes: readonly number[];
  readonly requests: readonly { readonly file: number; readonly client: number }[];
}

export async function run({ json, cases, flags }: BenchOptions): Promise<BenchResult> {
  const load = await loadOf(flags.log, Number(flags.requests ?? Number.POSITIVE_INFINITY));
  const files = new Set(load.requests.map(({ file }) => file));
  const total = [...files].reduce((sum, file) => sum + (load.sizes[file] ?? 0), 0);
  const storage = Math.ceil(Number(flags.share ?? 0.1) * total);
  const rows = [];
  for (const [name, setup] of Object.entries(SETUPS))
    if (cases.length === 0 || cases.includes(name))
      rows.push({ name, ...(await replay(load, setup, storage, Number(flags.entries ?? MACHINES))) });
  const percent = (share: number) => `${decimal(100 * share)} %`;
  if (!json) {
    const lines = rows.map((row) => [
      row.name,
      ...[row.left, row.leftBytes, row.leftLater, row.local, row.peer].map(percent),
      String(row.failed),
    ]);
    process.stdout.write(
      `${load.requests.length} requests for ${files.size} files of ${formatBytes(total)}; ${formatBytes(storage)} each\n` +
        `${percent(files.size / load.requests.length)} are first requests, which must leave\n` +
        `${table(['setup', 'requests that leave', 'bytes', 'in the second half', 'local hits', 'from peers', 'failed'], lines)}\n`,
    );
  }
  const [ours = 0, peer = 0] = rows.map(({ left }) => Math.round(1_000 * left) / 10);
  return {
    name: 'location',
    unit: '% of requests leave',
    ours,
    peer,
    ratio: ours / peer,
    runs: [ours],
    rows,
  };
}

async function loadOf(log: string | undefined, limit: number): Promise<Load> {
  if (log === 'catalogue') {
    const sizes = Array.from({ length: 900 }, () => 32 << 10);
    const round = (seed: number) =>
      sizes
        .map((_, file) => ({ file, client: hash32(String(file), seed) }))
        .sort((a, b) => a.client - b.client);
    return { sizes, requests: [1, 2, 3].flatMap(round) };
  }
  const trace = await readLog(log ?? NASA);
  const requests = Array.from({ length: Math.min(limit, trace.requests) }, (_, at) => ({
    file: trace.resource[at] ?? 0,
    client: trace.client[at] ?? 0,
  }));
  return { sizes: [...trace.sizes], requests };
}

/** Each client stays with one machine, as behind a load balancer. */
async function replay(
  { sizes, requests }: Load,
  setup: (typeof SETUPS)[keyof typeof SETUPS],
  storage: number,
  entries: number,
) {
  const cleanups: (() => unknown)[] = [];
  const origin = new FileOrigin();
  const dispatcher = new Agent();
  try {
    const bodies = new Map<number, Buffer>();
    for (const { file } of requests)
      if (!bodies.has(file)) bodies.set(file, origin.put(`/${file}.bin`, randomBytes(sizes[file] ?? 0)));
    origin.fields = { 'cache-control': 'max-age=86400' };
    origin.delayMs = 20;
    const budget = setup.shares * storage;
    const limits = [
      '--storage-budget',
      `${budget}B`,
      '--storage-max-object',
      `${Math.min(budget, 64 * MIB)}B`,
    ];
    const url = await origin.listen();
    const directory = () => scratch((remove) => cleanups.push(remove));
    const startAlone = () => startDaemon(directory(), ['--origin', url, ...limits]);
    const cluster =
      'isApart' in setup
        ? undefined
        : await startCluster(directory(), setup.pops, {
            exactSources: true,
            origin: url,
            epoch: '30s',
            flags: () => [...limits, ...setup.flags],
          });
    const pops = cluster?.pops ?? (await Promise.all(Array.from({ length: setup.pops }, startAlone)));
    cleanups.unshift(() => Promise.all(pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster?.meshed();
    await sleep(SETTLE_MS);
    const counts = { local: 0, peer: 0, failed: 0, bytes: 0, atHalf: 0 };
    const left = requests.entries();
    const client = async () => {
      for (const [at, { file, client: id }] of left) {
        if (at === requests.length >> 1) counts.atHalf = origin.requests.length;
        const pop = pops[hash32(String(id)) % Math.min(entries, pops.length)];
        const { headers, body } = await request(`${pop?.ready.http}/${file}.bin`, {
          dispatcher,
          headers: { host: 'www.test' },
        });
        const received = Buffer.from(await body.arrayBuffer());
        counts.bytes += received.length;
        if (!bodies.get(file)?.equals(received)) counts.failed += 1;
        if (String(headers['cache-status']).includes('; hit')) counts.local += 1;
        if (String(headers['cache-status']).includes('detail=peer')) counts.peer += 1;
      }
    };
    await Promise.all(Array.from({ length: CLIENTS }, client));
    return {
      left: origin.requests.length / requests.length,
      leftBytes: origin.sentBytes / counts.bytes,
      leftLater: (origin.requests.length - counts.atHalf) / (requests.length / 2),
      local: counts.local / requests.length,
      peer: counts.peer / requests.length,
      failed: counts.failed,
    };
  } finally {
    await dispatcher.destroy();
    for (const cleanup of cleanups) await cleanup();
    origin.close();
  }
}
