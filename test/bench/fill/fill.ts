import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { CORES } from '../http-servers.ts';
import { LargeOrigin } from '../large/origin.ts';
import { pin, say } from '../processes.ts';
import { REQUESTS, type RequestKind } from './clients.ts';
import { type Contender, floor, nginx, presage, type Stage, WAYS } from './contenders.ts';
import { type Case, type Costs, MIB, playRound } from './round.ts';
import { type Row, rowsOf, tableOf } from './table.ts';

// What does a new MiB of a large file cost, in processor time? All contenders get their files at the same time, because the
// speed of a machine drifts. The background work of a PoP is included, and the clients compare every byte.

export const USAGE = `npm run bench -- fill [--json]
The ways of a file to the member are:
  direct    from the origin, and on to a client over TLS
  parent    the same through a parent, which lacks the file too
  replica   from a parent that stores it, without a client
floor is the least that Node needs to receive, hash, write and send.
Needs nginx, two idle cores, about three minutes, and 4 GiB of disk for each contender.`;

export const FLAGS = {
  ways: 'with commas (direct,parent,replica)',
  sizes: 'of the files, MiB, with commas (16,1.5)',
  requests:
    'plain, or range for "Range: bytes=0-", with commas (plain). A replica is first requested at the parent.',
  rounds: 'number of rounds, whose medians are reported (3)',
  mib: 'MiB for each round and case (80)',
  warm: 'MiB for each case before the first round (160)',
  with: 'further checkouts to measure, with commas',
  only: 'the contenders to run, with commas: nginx, floor, presage, or the name of a checkout',
  flags: 'further flags of the PoPs, as in --flags="--mirror-bandwidth 1GiB/s"',
};

function chosen<T extends string>(flag: string, text: string, known: readonly T[]): T[] {
  const unknown = text.split(',').find((name) => !known.includes(name as T));
  if (unknown !== undefined) throw new Error(`--${flag} ${unknown}: not one of ${known.join(', ')}`);
  return text.split(',') as T[];
}

function positive(flag: string, text: string): number {
  if (!(Number(text) > 0)) throw new Error(`--${flag} ${text}: not a positive number`);
  return Number(text);
}

export async function run({ flags }: BenchOptions): Promise<BenchResult> {
  const ways = chosen('ways', flags.ways ?? WAYS.join(), WAYS);
  const kinds = chosen('requests', flags.requests ?? 'plain', Object.keys(REQUESTS) as RequestKind[]);
  const sizes = (flags.sizes ?? '16,1.5').split(',').map((mib) => Math.round(positive('sizes', mib) * MIB));
  const cases = sizes.flatMap((size) => kinds.flatMap((kind) => ways.map((way) => ({ way, size, kind }))));
  const roundCount = positive('rounds', flags.rounds ?? '3');
  const [mib, warmMib] = [positive('mib', flags.mib ?? '80'), positive('warm', flags.warm ?? '160')];
  const popFlags = flags.flags?.split(' ') ?? [];
  const others = (flags.with?.split(',') ?? []).map((path) => resolve(path));
  const all = Object.entries<(stage: Stage) => Promise<Contender>>({
    nginx,
    floor,
    ...Object.fromEntries(others.map((path) => [basename(path), presage(path, popFlags)])),
    presage: presage('.', popFlags),
  });
  const known = all.map(([name]) => name);
  const only = chosen('only', flags.only ?? known.join(), known);
  const entrants = all.filter(([name]) => only.includes(name));
  const names = entrants.map(([name]) => name);

  pin(process.pid, CORES.load);
  const stack = new AsyncDisposableStack();
  const rounds = new Map<Case, Costs[][]>(cases.map((one) => [one, []]));
  try {
    const directory = await mkdtemp(join(tmpdir(), 'presage-bench-fill-'));
    stack.defer(() => rm(directory, { recursive: true, force: true }));
    const origin = await stack.adopt(new LargeOrigin(), (server) => server.close()).listen();
    // Start the PoPs together, so that they also act on announcements together.
    const starting = entrants.map(([, start]) => start({ directory, origin, stack }));
    await Promise.allSettled(starting);
    const contenders = await Promise.all(starting);
    await warmUp(contenders, cases, warmMib);
    for (let round = 1; round <= roundCount; round += 1) {
      say(`round ${round} of ${roundCount}`);
      for (const [one, played] of rounds) played.push(await playRound(contenders, one, mib));
    }
  } finally {
    await stack.disposeAsync();
  }

  const references = names.filter((name) => name !== 'floor' && name !== 'presage');
  const rows = [...rounds].flatMap(([one, played]) => rowsOf(one, played, names, references));
  say(tableOf(rows, references));
  const firstOf = (name: string): Row | undefined => rows.find(({ contender }) => contender === name);
  const ours = firstOf('presage');
  return {
    name: 'fill',
    unit: 'ms for a new MiB in the first case',
    ours: ours?.all ?? Number.NaN,
    peer: firstOf('nginx')?.all ?? Number.NaN,
    ratio: ours?.ratios.nginx?.all ?? Number.NaN,
    runs: ours?.runs ?? [],
    rows,
  };
}

async function warmUp(contenders: readonly Contender[], cases: readonly Case[], mib: number): Promise<void> {
  // Send small files first. Both PoPs then measure the origin while the machine is idle, and rank as equal parents.
  for (const way of ['direct', 'parent'] as const)
    for (const { memberFor, newFile } of contenders)
      for (let count = 0; count < 10; count += 1)
        await memberFor(way).clients.download(0, newFile(10_000, way), 'plain');
  // Play each case once, because files in one piece and in slices run different code, which V8 has yet to compile.
  for (const one of cases) await playRound(contenders, one, mib);
}
