import { DISRUPTIONS, type Disruption } from './causes.ts';
import { type FailureCount, total } from './journal.ts';
import { BUDGET_MIB, MEMORY_MIB, POPS } from './pops.ts';
import type { Sample } from './sampler.ts';
import { LIFETIME_SECONDS } from './site.ts';

/** Share of a run in which caches and tables fill. Trends are measured after it. */
export const WARM_UP = 1 / 3;
/** Shortest run whose warm-up includes the first expiry of most responses, seconds. */
const TRENDS_FROM = 3 * LIFETIME_SECONDS;
/** Time in which the heap fills, however long the run is, and the shortest run whose heap is judged, seconds. Time series fill last. */
const HEAP = { filling: 2_400, judgedFrom: 3_600 };
/** Shortest run whose rate is judged, seconds. In a shorter one, disruptions leave no time to recover. */
const RATE_FROM = 720;
/** Maximum growth per hour that counts as flat, as a share of the median. */
const GROWTH_MAX = 0.1;
/** Lowest rate of a minute, as a share of the median, after allowing for a slower control and for restarts. */
const RATE_MIN = 0.7;
const RESTARTING: readonly Disruption['kind'][] = ['crash', 'drain', 'restart'];
/** Time in which the PoPs compile their code and fill their empty caches, seconds. Its rate is not judged. */
const COLD_SECONDS = 120;
/** Maximum difference between the hit ratios of the four quarters after the warm-up. */
const HIT_RATIO_SPREAD_MAX = 0.05;
/** Longest time without a decision, seconds. */
const UNDECIDED_MAX = 120;

export interface Run {
  readonly seconds: number;
  readonly isComplete: boolean;
  readonly purges: number;
  readonly samples: readonly Sample[];
  readonly disruptions: readonly Disruption[];
  readonly failures: readonly FailureCount[];
}

export interface Check {
  readonly name: string;
  readonly result: 'passed' | 'failed' | 'too short';
  readonly evidence: string;
}

export interface Verdict {
  readonly result: 'passed' | 'failed' | 'incomplete';
  readonly checks: readonly Check[];
}

const sum = <Field extends string>(samples: readonly Record<Field, number>[], field: Field) =>
  samples.reduce((all, sample) => all + sample[field], 0);
const median = (values: readonly number[]) =>
  values.toSorted((a, b) => a - b)[values.length >> 1] ?? Number.NaN;
export const whole = (value: number): string => Math.round(value).toLocaleString('en-US');

const check = (name: string, holds: boolean, evidence: string, isJudged = true): Check => ({
  name,
  result: !isJudged ? 'too short' : holds ? 'passed' : 'failed',
  evidence,
});

export function judge(run: Run): Verdict {
  const warm = run.samples.filter(({ at }) => at >= WARM_UP * run.seconds);
  const filled = warm.filter(({ at }) => at >= HEAP.filling);
  const isLong = run.seconds >= TRENDS_FROM;
  const checks = [
    ...correctness(run),
    ...operation(run),
    flatHeap(filled, Math.round(run.seconds) >= HEAP.judgedFrom),
    steadyRate(run, Math.round(run.seconds) >= RATE_FROM),
    steadyHitRatio(isLong ? warm : run.samples, isLong),
  ];
  const hasFailed = checks.some(({ result }) => result === 'failed');
  return { result: hasFailed ? 'failed' : run.isComplete ? 'passed' : 'incomplete', checks };
}

function correctness({ samples, failures, purges, isComplete }: Run): Check[] {
  const count = (test: (failure: FailureCount) => boolean) => total(failures.filter(test));
  const wrong = count(({ kind }) => kind === 'wrong body');
  const stale = count(({ kind }) => kind === 'stale response');
  const unexplained = count(({ cause }) => cause === undefined);
  const responses = sum(samples, 'responses');
  const load = `${whole(responses / sum(samples, 'seconds') || 0)} per second, ${(sum(samples, 'bytes') / 2 ** 30).toFixed(1)} GiB`;
  const errors = `${whole(total(failures))} errors; clients saw ${whole(count(({ source }) => source === 'client'))}`;
  return [
    check(
      'Every body is correct',
      wrong === 0 && (responses > 0 || !isComplete),
      `${wrong} wrong in ${whole(responses)} responses (${load})`,
    ),
    check(
      'No stale response follows a purge',
      stale === 0 && (purges > 0 || !isComplete),
      `${stale} stale after ${whole(purges)} purges`,
    ),
    check('Every error has a cause', unexplained === 0, `${whole(unexplained)} unexplained of ${errors}`),
  ];
}

function operation({ samples, disruptions, isComplete }: Run): Check[] {
  const counts = DISRUPTIONS.map(
    (kind) => `${disruptions.filter((one) => one.kind === kind).length} × ${kind}`,
  );
  const most = (field: 'stored' | 'resident') =>
    samples.reduce((all, { pops }) => Math.max(all, ...pops.map((pop) => pop?.[field] ?? 0)), 0);
  const [stored, resident] = [most('stored'), most('resident')];
  const undecided = Math.max(...POPS.map((pop) => longestUndecided(samples, pop)));
  return [
    check(
      'All PoPs keep deciding',
      undecided <= UNDECIDED_MAX,
      `at most ${whole(undecided)} s between decisions, with ${counts.join(', ')}`,
      isComplete,
    ),
    check(
      'Storage stays within its budget',
      stored <= BUDGET_MIB,
      `at most ${stored.toFixed(1)} of ${BUDGET_MIB} MiB`,
    ),
    // A client that is refused for lack of memory is an error without a cause.
    check(
      'Memory stays within its limit',
      resident <= MEMORY_MIB,
      `at most ${whole(resident)} of ${MEMORY_MIB} MiB`,
    ),
  ];
}

function longestUndecided(samples: readonly Sample[], pop: number): number {
  let [longest, decidedAt, highest] = [0, 0, 0];
  for (const { at, pops } of samples) {
    const height = pops[pop]?.height ?? 0;
    longest = Math.max(longest, at - decidedAt);
    if (height > highest) [decidedAt, highest] = [at, height];
  }
  return longest;
}

/** Judges the Theil–Sen slope at the PoP that is never restarted. Unlike least squares, it ignores short peaks. */
function flatHeap(samples: readonly Sample[], isLong: boolean): Check {
  const name = 'Heap is flat';
  const points = samples.flatMap(({ at, pops: [pop] }) => (pop?.heap ? [{ at, value: pop.heap }] : []));
  if (points.length < 2) return check(name, false, 'no samples', isLong);
  const slope =
    3_600 *
    median(
      points.flatMap((a, index) => points.slice(index + 1).map((b) => (b.value - a.value) / (b.at - a.at))),
    );
  const level = median(points.map(({ value }) => value));
  const limit = GROWTH_MAX * level;
  const evidence = `${slope > 0 ? '+' : ''}${slope.toFixed(1)} MiB per hour at ${whole(level)} MiB (pop0; limit +${whole(limit)})`;
  return check(name, slope <= limit, evidence, isLong);
}

/**
 * Judges the minute that starts with each sample, also during disruptions. A minute may be slower by as much as the
 * control was. A faster control raises no demand, because it gets the processor time that a stopped PoP leaves.
 * A PoP that restarts uses its part of the cores without serving, which the control cannot show. That part is not demanded.
 */
function steadyRate({ samples: all, disruptions }: Run, isLong: boolean): Check {
  const samples = all.filter(({ at, seconds }) => at - seconds >= COLD_SECONDS);
  const minutes = samples.flatMap(({ at, seconds }, first) => {
    const last = samples.findIndex((sample) => sample.at >= at - seconds + 60);
    if (last < 0) return [];
    const minute = samples.slice(first, last + 1);
    const rate = sum(minute, 'responses') / sum(minute, 'seconds');
    const control = sum(minute, 'controlResponses') / sum(minute, 'seconds');
    const from = at - seconds;
    const serving = servingShare(disruptions, from, from + sum(minute, 'seconds'));
    return [{ from, rate, control, serving, isDisrupted: minute.some(({ isDisrupted }) => isDisrupted) }];
  });
  if (!minutes.every(({ control }) => control > 0))
    return check('Rate is steady', false, 'the control has stopped');
  const usual = median(minutes.map(({ rate }) => rate));
  const usualControl = median(minutes.map(({ control }) => control));
  const [worst] = minutes
    .map((minute) => ({
      ...minute,
      share: minute.rate / usual / minute.serving / Math.min(1, minute.control / usualControl),
    }))
    .sort((a, b) => a.share - b.share);
  if (!worst) return check('Rate is steady', false, 'no samples', isLong);
  const evidence =
    `${worst.share.toFixed(2)} in the worst minute (limit ${RATE_MIN}): the PoPs at ${(worst.rate / usual).toFixed(2)} ` +
    `of ${whole(usual)} per second, the control at ${(worst.control / usualControl).toFixed(2)} of ${whole(usualControl)}, ` +
    `${worst.serving.toFixed(2)} of the PoPs serving, from second ${whole(worst.from)}${worst.isDisrupted ? ', with a disruption' : ''}`;
  return check('Rate is steady', worst.share >= RATE_MIN, evidence, isLong);
}

/** Returns the share of the PoPs that were not restarting, on average between two times. */
function servingShare(disruptions: readonly Disruption[], start: number, end: number): number {
  const absent = disruptions
    .filter(({ kind }) => RESTARTING.includes(kind))
    .reduce(
      (seconds, { from, to = end }) => seconds + Math.max(0, Math.min(to, end) - Math.max(from, start)),
      0,
    );
  return 1 - absent / (end - start) / POPS.length;
}

/** In a short run, the caches are still filling, so the ratio may rise. It must not fall before the responses expire. */
function steadyHitRatio(samples: readonly Sample[], isLong: boolean): Check {
  const calm = samples.filter(({ at, isDisrupted }) => !isDisrupted && (isLong || at < LIFETIME_SECONDS));
  if (calm.length < 4) return check('Hit ratio is steady', false, 'no samples', isLong);
  const ratios = [0, 1, 2, 3]
    .map((quarter) => calm.slice((quarter * calm.length) / 4, ((quarter + 1) * calm.length) / 4))
    .map((part) => sum(part, 'hits') / sum(part, 'responses'));
  const falls = ratios.map(
    (ratio, quarter) => Math.max(...(isLong ? ratios : ratios.slice(0, quarter + 1))) - ratio,
  );
  const evidence = `${ratios.map((ratio) => `${(100 * ratio).toFixed(1)} %`).join(', ')} by quarter, between disruptions`;
  return check('Hit ratio is steady', Math.max(...falls) <= HIT_RATIO_SPREAD_MAX, evidence);
}
