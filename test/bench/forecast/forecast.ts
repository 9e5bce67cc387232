import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { cpus } from 'node:os';
import { initSync, MSTL } from '@bsull/augurs/mstl';
import { CurveMemo } from '../../../forecasting/demand/curves.ts';
import { forecastDemand } from '../../../forecasting/demand/forecast.ts';
import type { DemandHistory } from '../../../forecasting/demand/history.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { RING_BYTES } from '../../../protocol/demand/rings.ts';
import { absent } from '../data-sets.ts';
import { m4Hourly } from '../forecast-data.ts';
import { mean, median } from '../statistics.ts';
import { type Forecaster, HORIZON, LEVEL, type M4Score, presage, row, SHIFTS, scoreM4 } from './m4.ts';
import { modelLine, modelTable } from './models.ts';

const RUNS = 3;
/** The reference forecasts only every n-th series, because it takes about 20 ms for each. */
const PEER_STRIDE = 6;
const EPOCH_SERIES = 10_000;
const EPOCH_HOURS = 35 * 24;

const augurs: Forecaster = (values, seasons) => {
  const model = MSTL.ets([...seasons], { impute: true });
  try {
    model.fit(values);
    const { point, intervals } = model.predict(HORIZON, LEVEL);
    return intervals === undefined
      ? { mean: point }
      : { mean: point, lower: intervals.lower, upper: intervals.upper };
  } finally {
    model.free();
  }
};

/**
 * `npm run bench -- forecast`: accuracy, calibration and speed on M4 Hourly, the same series through MSTL of
 * `@bsull/augurs`, and an epoch of 10,000 demand series.
 */
export async function run(options: { json: boolean }) {
  const samples = m4Hourly();
  if (samples === undefined) throw new Error(absent('m4-hourly-train.csv'));
  const say = (line: string) => {
    if (!options.json) process.stdout.write(`${line}\n`);
  };
  const require = createRequire(import.meta.url);
  const wasm = require.resolve('@bsull/augurs/mstl').replace(/mstl\.js$/, 'mstl_bg.wasm');
  initSync({ module: readFileSync(wasm) });
  scoreM4(samples.slice(0, 40), 0, presage);
  const shifts = SHIFTS.map((shift) => scoreM4(samples, shift, presage));
  shifts.forEach((score, i) => {
    say(row(`shift ${SHIFTS[i]}`, score));
  });
  const overShifts = (pick: (score: M4Score) => number) => mean(shifts.map(pick));
  const few = samples.filter((_, i) => i % PEER_STRIDE === 0);
  const runs: number[] = [];
  const peers: number[] = [];
  let ours = shifts[0]!;
  let peer = shifts[0]!;
  for (let i = 0; i < RUNS; i++) {
    ours = scoreM4(few, 0, presage);
    peer = scoreM4(few, 0, augurs);
    runs.push(1000 / ours.msPerSeries);
    peers.push(1000 / peer.msPerSeries);
  }
  say(row(`presage, ${few.length} series`, ours));
  say(row(`augurs MSTL, ${few.length} series`, peer));
  const models = modelTable(samples);
  for (const model of models) say(modelLine(model));
  const epoch = epochOf(EPOCH_SERIES);
  say(
    `epoch of ${EPOCH_SERIES} series: cold ${epoch.coldMs.toFixed(0)} ms of CPU, next ${epoch.warmMs.toFixed(0)} ms; ` +
      `a series takes ${epoch.ringBytes} bytes in the history, ${epoch.residentBytes} more resident bytes after both epochs`,
  );
  return {
    name: 'forecast',
    unit: 'series/s',
    ours: median(runs),
    peer: median(peers),
    ratio: median(runs) / median(peers),
    runs,
    peerRuns: peers,
    owa: overShifts(({ owa }) => owa),
    owaByShift: shifts.map(({ owa }) => owa),
    coverage: overShifts(({ coverage }) => coverage),
    msis: overShifts(({ msis }) => msis),
    msPerSeries: overShifts(({ msPerSeries }) => msPerSeries),
    models,
    sameSeries: { owa: ours.owa, peerOwa: peer.owa, msis: ours.msis, peerMsis: peer.msis },
    epoch,
    machine: cpus()[0]?.model ?? 'unknown',
  };
}

/**
 * Creates full demand histories with noisy daily cycles: five weeks by hour, a day by 10 minutes, two hours by minute.
 */
function epochHistories(count: number, now: number): DemandHistory[] {
  const random = seededRandom(1);
  return Array.from({ length: count }, (_, i) => {
    const perHour = 0.3 * 1000 ** random.float();
    const phase = random.float();
    const ring = (stepMs: number, length: number) => {
      const end = Math.floor(now / stepMs) * stepMs;
      const start = end - length * stepMs;
      const values = Float64Array.from({ length }, (_, k) => {
        const day = (start + k * stepMs) / 86_400_000 + phase;
        const mean = (perHour * stepMs * (1 + 0.8 * Math.sin(2 * Math.PI * day))) / 3_600_000;
        // A cheap approximation of Poisson noise is good enough for timing.
        return Math.max(0, Math.round(mean + Math.sqrt(mean) * (3 * random.float() - 1.5)));
      });
      return { start, stepMs, values };
    };
    return {
      id: `series ${i}`,
      minute: ring(60_000, 120),
      ten: ring(600_000, 143),
      hour: ring(3_600_000, EPOCH_HOURS),
    };
  });
}

function epochOf(count: number) {
  const now = 480_000 * 3_600_000 + 1_517_000;
  const histories = epochHistories(count, now);
  const request = { now, windowMs: 30_000, horizonMs: 600_000, level: 0.9 };
  for (const history of histories.slice(0, 200)) forecastDemand(history, request);
  const memo = new CurveMemo();
  const before = process.memoryUsage.rss();
  const [coldMs = 0, warmMs = 0] = [0, 30_000].map((later) => {
    const started = process.cpuUsage();
    for (const history of histories) forecastDemand(history, { ...request, now: now + later }, memo);
    const { user, system } = process.cpuUsage(started);
    return (user + system) / 1000;
  });
  const residentBytes = Math.round((process.memoryUsage.rss() - before) / count);
  return { series: count, coldMs, warmMs, ringBytes: RING_BYTES, residentBytes };
}
