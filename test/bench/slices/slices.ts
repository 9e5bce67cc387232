import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes, randomFillSync } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Dispatcher, request } from 'undici';
import { MIB } from '../../support/file-origin.ts';
import type { BenchResult } from '../bench.ts';
import { say } from '../processes.ts';
import { median } from '../statistics.ts';
import { download, HOST, open, pulledBytes, untilStored, type VideoCluster, withCluster } from './cluster.ts';
import { player } from './player.ts';
import { swarm } from './swarm.ts';

const ORIGIN_MS = Number(process.env.BENCH_ORIGIN_MS ?? 50);
const ROUNDS = Number(process.env.BENCH_ROUNDS ?? 7);

/** Overwrites 1 % of a file in a number of places. Returns the MiB that a PoP and rsync transfer for the new version. */
async function change({ origin, pops: [home, pop], directory, newPath }: VideoCluster, places: number) {
  const path = newPath();
  const fetch = async (body: Buffer) => {
    const before = await pulledBytes(pop);
    await download(home, path, origin.put(path, body));
    await untilStored([home], path, 64);
    await download(pop, path, body);
    await untilStored([pop], path, 64);
    return (await pulledBytes(pop)) - before;
  };
  const old = randomBytes(64 * MIB);
  const changed = Buffer.from(old);
  for (let place = 0; place < places; place++)
    randomFillSync(
      changed,
      Math.floor(((place + 0.3) * old.length) / places),
      Math.floor(old.length / 100 / places),
    );
  await fetch(old);
  await pop.rpc('purge', { url: HOST + path, wait: true });
  const moved = await fetch(changed);
  for (const [name, body] of Object.entries({ old, changed })) writeFileSync(join(directory, name), body);
  const { stdout } = spawnSync(
    'rsync',
    ['--no-whole-file', '--ignore-times', '--stats', '--no-h', 'changed', 'old'],
    { cwd: directory },
  );
  const [, sent, received] = /sent (\d+) bytes +received (\d+)/.exec(String(stdout)) ?? [];
  return { ours: moved / MIB, peer: (Number(sent) + Number(received)) / MIB };
}

// By default, a miss would go to the origin, which is as near as the other PoP.
const delta = () =>
  withCluster(2, { site: 'shield = "home"' }, async (cluster) => ({
    unit: 'MiB between PoPs for a change of 1 % in 64 MiB',
    ...(await change(cluster, 1)),
    inTenPlaces: await change(cluster, 10),
    originMiBPerVersion: cluster.origin.sentBytes / 4 / MIB,
  }));

/** Returns the ms until the first and the last byte of a body. */
async function timed(send: () => Promise<Dispatcher.ResponseData>) {
  const startedAt = performance.now();
  let first = 0;
  for await (const _piece of (await send()).body) first ||= performance.now() - startedAt;
  return { first, last: performance.now() - startedAt };
}

/** Downloads files that no PoP has, and then again. Without Accept-Ranges, they are not sliced. */
const cold = () =>
  withCluster(2, {}, async ({ origin, originUrl, pops: [, pop], newPath }) => {
    origin.delayMs = ORIGIN_MS;
    const measure = async (ranges: string) => {
      say(`cold: Accept-Ranges: ${ranges}`);
      origin.fields = { 'accept-ranges': ranges };
      const path = newPath();
      origin.put(path, randomBytes(32 * MIB));
      const direct = await timed(() => request(originUrl + path));
      return { direct, miss: await timed(() => open(pop, path)), hit: await timed(() => open(pop, path)) };
    };
    const rounds = [];
    for (let round = 0; round < ROUNDS; round++)
      rounds.push({ ...(await measure('bytes')), whole: await measure('none') });
    return {
      unit: 'ms to the first byte of a cold file',
      ours: median(rounds.map(({ miss }) => miss.first)),
      peer: median(rounds.map(({ direct }) => direct.first)),
      missMs: median(rounds.map(({ miss }) => miss.last)),
      hitMs: median(rounds.map(({ hit }) => hit.last)),
      unsliced: {
        firstByteMs: median(rounds.map(({ whole }) => whole.miss.first)),
        missMs: median(rounds.map(({ whole }) => whole.miss.last)),
        hitMs: median(rounds.map(({ whole }) => whole.hit.last)),
      },
    };
  });

const CASES: Record<string, () => Promise<Pick<BenchResult, 'unit' | 'ours' | 'peer'>>> = {
  player,
  swarm,
  delta,
  cold,
};

/** Measures large files. It runs in a network namespace of its own, so it needs Linux, but no privileges. */
export async function run({ cases }: { cases: readonly string[] }): Promise<BenchResult> {
  if (!process.env.BENCH_IN_NAMESPACE) {
    const command = ['--map-root-user', '--net', ...process.argv, '--json'];
    const env = { ...process.env, BENCH_IN_NAMESPACE: '1' };
    return JSON.parse(
      execFileSync('unshare', command, { env, stdio: ['ignore', 'pipe', 'inherit'] }).toString(),
    );
  }
  execFileSync('ip', ['link', 'set', 'lo', 'up']);
  const rows = [];
  for (const [name, measure] of Object.entries(CASES)) {
    if (cases.length > 0 && !cases.includes(name)) continue;
    const row = await measure();
    say(
      `${name}: ${JSON.stringify(row, (_, value) => (typeof value === 'number' ? Number(value.toFixed(2)) : value), 2)}`,
    );
    rows.push(row);
  }
  const [first] = rows;
  if (!first) throw new Error(`the cases are ${Object.keys(CASES).join(', ')}`);
  return { ...first, rows, name: 'slices', ratio: first.ours / first.peer, runs: [first.ours] };
}
