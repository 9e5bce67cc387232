import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { DemandArchive } from '../../actors/forecasts/archive.ts';
import { startPlanner } from '../../forecasting/planner/thread.ts';
import { table } from '../../node/platform/terminal.ts';
import { openLevel } from '../../node/storage/level.ts';
import { ACCURACY, HISTORY, LEARNED } from '../../node/storage/storage.ts';
import { History } from '../../protocol/demand/history.ts';
import { PLANNER, steadyMinute } from '../support/steady-demand.ts';
import { CountingMetrics, silentLog } from '../support/step-clock.ts';
import type { BenchOptions, BenchResult } from './bench.ts';

const FILES = 4_000;
const SAVES = 3;
/** Ascending, because the peak of the memory never falls. */
const AGES_IN_HOURS = [1, 24, 336];

/** Returns the row of a file that was requested in each of these minutes. */
function rowAfter(minutes: number): readonly unknown[] {
  const history = new History();
  for (let minute = 0; minute < minutes; minute += 1) history.add(steadyMinute(minute, 1));
  return history.takeChanged()[0]?.[1] ?? [];
}

async function measure(directory: string, hours: number) {
  const world = { log: silentLog, metrics: new CountingMetrics() };
  const database = await openLevel(join(directory, String(hours)), world);
  const history = database.table(HISTORY);
  const row = rowAfter(60 * hours);
  for (const { key16 } of steadyMinute(0, FILES).resources) await history.put(key16, row);
  const tables = { history, learned: database.table(LEARNED), accuracy: database.table(ACCURACY) };
  const archive = new DemandArchive({ ...tables, ...world });
  const planner = startPlanner(PLANNER);
  await archive.restore(planner.remote);
  let [saveMs, longestPauseMs] = [0, 0];
  for (let save = 0; save < SAVES; save += 1) {
    await planner.remote.addSummary(steadyMinute(60 * hours + save, FILES));
    const delays = monitorEventLoopDelay({ resolution: 1 });
    delays.enable();
    // The monitor records nothing before its first tick.
    await sleep(10);
    const startedAt = performance.now();
    await archive.save(planner.remote);
    saveMs += (performance.now() - startedAt) / SAVES;
    delays.disable();
    longestPauseMs = Math.max(longestPauseMs, delays.max / 1e6);
  }
  await planner.terminate();
  await database.close();
  if (world.metrics.counts.size > 0) throw new Error([...world.metrics.counts.keys()].join());
  return { hours, saveMs, longestPauseMs, peakMiB: process.resourceUsage().maxRSS / 1024 };
}

/** Restores and saves the demand history of a busy site, as the PoP grows older. */
export async function run({ json }: BenchOptions): Promise<BenchResult> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-history-'));
  const rows = [];
  try {
    for (const hours of AGES_IN_HOURS) rows.push(await measure(directory, hours));
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
  const cells = rows.map((row) => Object.values(row).map(Math.round));
  if (!json) process.stdout.write(`${table(Object.keys(rows[0] ?? {}), cells)}\n`);
  const [ours, peer] = [rows.at(-1)?.peakMiB ?? 0, rows[0]?.peakMiB ?? 0];
  const unit = 'MiB at the peak after two weeks, against one hour';
  return { name: 'history', unit, ours, peer, ratio: ours / peer, runs: [ours / peer], rows };
}
