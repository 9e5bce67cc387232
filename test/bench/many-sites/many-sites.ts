import { setTimeout as sleep } from 'node:timers/promises';
import { table } from '../../../node/platform/terminal.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { http, scratch } from '../../e2e/daemon.ts';
import { FileOrigin } from '../../support/file-origin.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';
import { median, quantile } from '../statistics.ts';
import { measureCosts } from './costs.ts';

export const USAGE = `npm run bench -- many-sites [idle|bulk|traffic] [--pops N] [--sites N] [--against DIR] [--json]
Purges a surrogate key in all sites of three real daemons, and measures the median and the longest wait of other work meanwhile.
idle compares the processor time of idle PoPs with many and with five sites, in 30 regions. bulk measures that of a key in a bulk purge.
traffic counts the bytes between simulated PoPs.`;
export const FLAGS = {
  sites: 'Number of sites; default 1000',
  pops: 'Number of PoPs for traffic; default 64',
  against: 'Another checkout, which idle and bulk measure too',
};

const RUNS = 3;
/** Time in which new PoPs record all their sites, real ms. */
const SETTLE_MS = 15_000;
/** Time for which other work is watched at least, and the pause between its calls, real ms. */
const WATCH_MS = 2_000;
const PAUSE_MS = 20;

export async function run(options: BenchOptions): Promise<BenchResult> {
  const { json, flags } = options;
  const [load] = options.cases;
  if (load === 'traffic') return (await import('./traffic.ts')).measureTraffic(options);
  if (load === 'idle' || load === 'bulk') return measureCosts(load, options);
  const cleanups: (() => unknown)[] = [];
  const origin = new FileOrigin();
  try {
    const url = await origin.listen();
    origin.put('/a', Buffer.from('a'));
    const sites = Array.from(
      { length: Number(flags.sites ?? 1_000) - 1 },
      (_, at) => `[[sites]]\nid = "s${at}"\nhosts = ["s${at}.test"]\norigin = "${url}"\n`,
    );
    const { pops, meshed } = await startCluster(
      scratch((remove) => cleanups.push(remove)),
      3,
      { origin: url, epoch: '30s', charter: (toml) => toml + sites.join('') },
    );
    cleanups.unshift(() => Promise.all(pops.map((pop) => pop.stop('SIGKILL'))));
    await meshed();
    const [issuer, peer] = pops;
    if (!issuer || !peer) throw new Error('the cluster has not started');
    let serial = 0;
    const others = {
      'purge of a URL': () =>
        complete(issuer.rpc('purge', { url: `http://s1.test/${serial++}`, wait: true })),
      status: () => issuer.rpc('status'),
      'status of a peer': () => peer.rpc('status'),
      hit: () => http({ url: `${issuer.ready.http}/a` }),
    };
    const measure = async (work: () => Promise<unknown>) => {
      const took = timed(work);
      let isOver = false;
      void Promise.all([took, sleep(WATCH_MS)]).then(() => {
        isOver = true;
      });
      const waits = Object.values(others).map(async (other) => {
        const times: number[] = [];
        for (; !isOver; await sleep(PAUSE_MS)) times.push(await timed(other));
        return [median(times), quantile(times, 1)];
      });
      return [[await took], ...(await Promise.all(waits))];
    };
    const idle = async () => undefined;
    await sleep(SETTLE_MS);
    await measure(idle);
    const rows: [string, number[][]][] = [['none', await measure(idle)]];
    for (let number = 1; number <= RUNS; number += 1) {
      const params = { tag: `news-${number}`, wait: true, timeoutMs: 60_000 };
      rows.push([params.tag, await measure(() => complete(issuer.rpc('purge', params)))]);
    }
    const shown = rows.map(([name, times]) => [
      name,
      ...times.map((ms) => (ms.every(Number.isFinite) ? `${ms.join(' / ')} ms` : 'failed')),
    ]);
    if (!json) process.stdout.write(`${table(['key', 'its purge', ...Object.keys(others)], shown)}\n`);
    const [peerMs = 0, ...runs] = rows.map(([, [, ...waits]]) => Math.max(...waits.flat()));
    const ours = Math.max(...runs);
    return {
      name: 'many-sites',
      unit: 'ms of longest wait',
      ours,
      peer: peerMs,
      ratio: ours / peerMs,
      runs,
      rows,
    };
  } finally {
    for (const cleanup of cleanups) await cleanup();
    origin.close();
  }
}

async function complete(purge: Promise<{ complete: boolean }>): Promise<void> {
  if (!(await purge).complete) throw new Error('a PoP has not acknowledged');
}

/** Returns the duration of some work, ms, or infinity if it fails. */
function timed(work: () => Promise<unknown>): Promise<number> {
  const startedAt = performance.now();
  return work().then(
    () => Math.round(performance.now() - startedAt),
    () => Number.POSITIVE_INFINITY,
  );
}
