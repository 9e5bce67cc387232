import { setTimeout as sleep } from 'node:timers/promises';
import { table } from '../../../node/platform/terminal.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, scratch } from '../../e2e/daemon.ts';
import { FileOrigin } from '../../support/file-origin.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { runSeconds } from '../processes.ts';
import { sum } from '../statistics.ts';

const POPS = 3;
const REGIONS = 30;
const FEW_SITES = 5;
/** Time in which new PoPs settle, and for which idle ones are measured, real ms. */
const SETTLE_MS = 75_000;
const IDLE_MS = 60_000;
const BULK = { requests: 40, keys: 256 };

interface Contender {
  readonly checkout: string;
  readonly sites: number;
}

/** Measures the processor time of a PoP: idle with many and with few sites, or for a key of a bulk purge. */
export async function measureCosts(
  load: 'idle' | 'bulk',
  { json, flags }: BenchOptions,
): Promise<BenchResult> {
  const cleanups: (() => unknown)[] = [];
  const origin = new FileOrigin();
  const counts = load === 'idle' ? [Number(flags.sites ?? 1_000), FEW_SITES] : [FEW_SITES];
  const checkouts = ['.', ...(flags.against ? [flags.against] : [])];
  const contenders = checkouts.flatMap((checkout) => counts.map((sites) => ({ checkout, sites })));
  try {
    const url = await origin.listen();
    const clusters: Daemon[][] = [];
    for (const contender of contenders) clusters.push(await start(contender, url, cleanups));
    const runs: number[] = [];
    if (load === 'idle') {
      await sleep(SETTLE_MS);
      const spent = await Promise.all(clusters.map((pops) => msPerPop(pops, () => sleep(IDLE_MS))));
      runs.push(...spent.map((ms) => (1_000 * ms) / IDLE_MS));
    } else
      for (const pops of clusters) {
        await purgeInBulk(pops, 'warm', 4);
        runs.push(
          (await msPerPop(pops, () => purgeInBulk(pops, 'key', BULK.requests))) / BULK.requests / BULK.keys,
        );
      }
    const unit = `ms of a PoP's processor time for each ${load === 'idle' ? 'second' : 'key'}`;
    const rows = contenders.map(({ checkout, sites }, at) => [checkout, sites, runs[at]?.toFixed(2)]);
    if (!json) process.stdout.write(`${table(['checkout', '>sites', `>${unit}`], rows)}\n`);
    const [ours = 0, peer = ours] = runs;
    return { name: `many-sites ${load}`, unit, ours, peer, ratio: ours / peer, runs, rows };
  } finally {
    for (const cleanup of cleanups) await cleanup();
    origin.close();
  }
}

async function start(
  { checkout, sites }: Contender,
  origin: string,
  cleanups: (() => unknown)[],
): Promise<Daemon[]> {
  const regions = Array.from({ length: REGIONS }, (_, at) => `r${at}`);
  const more = Array.from(
    { length: sites - 1 },
    (_, at) =>
      `[[sites]]\nid = "s${at}"\nhosts = ["s${at}.test"]\nzone = "cdn.s${at}.test"\norigin = "${origin}"\n`,
  );
  const { pops, meshed } = await startCluster(
    scratch((remove) => cleanups.push(remove)),
    POPS,
    {
      origin,
      epoch: '30s',
      charter: (toml) =>
        toml.replace(/^regions = .*/m, `regions = ${JSON.stringify(regions)}`) + more.join(''),
      launcher: () => ['env', '--chdir', checkout],
      flags: () => ['--purge-listen', '127.0.0.1:0'],
    },
  );
  cleanups.unshift(() => Promise.all(pops.map((pop) => pop.stop())));
  await meshed();
  return pops;
}

async function msPerPop(pops: readonly Daemon[], work: () => Promise<unknown>): Promise<number> {
  const seconds = async () => sum(await Promise.all(pops.map(({ process }) => runSeconds(process.pid))));
  const before = await seconds();
  await work();
  return (1_000 * ((await seconds()) - before)) / pops.length;
}

async function purgeInBulk([issuer]: readonly Daemon[], name: string, requests: number): Promise<void> {
  if (!issuer) throw new Error('the cluster has not started');
  const { token } = await issuer.rpc<{ token: string }>('token.create', { name, site: 'main' });
  for (let request = 0; request < requests; request += 1) {
    const keys = Array.from({ length: BULK.keys }, (_, at) => `${name}-${request}-${at}`);
    const response = await fetch(`${issuer.ready.purge}/service/main/purge`, {
      method: 'POST',
      headers: { 'fastly-key': token },
      body: JSON.stringify({ surrogate_keys: keys }),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`a purge has failed: ${text}`);
  }
}
