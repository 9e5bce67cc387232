import { availableParallelism } from 'node:os';
import { startThread } from '../../platform/threads.ts';
import { WITHOUT_FORECASTS } from './foresight.ts';
import type { PolicyOutcome, ReplayOptions } from './replay.ts';
import type { Trace } from './trace.ts';
import type { ReplayTask, ReplayWorker } from './worker.ts';

/** Result of one policy with one storage size. */
export interface ReplayOutcome extends PolicyOutcome {
  /** Storage of each PoP, bytes. */
  readonly storage: number;
}

/** Policies in the order of the report. */
const POLICIES: readonly string[] = [
  'reactive-lru',
  'cooperative',
  'gdsf',
  's3-fifo',
  'w-tinylfu',
  'popularity-push',
  'presage',
  'threshold-push',
  'oracle',
  'shielded-lru',
  WITHOUT_FORECASTS,
  'no-parents',
];

/**
 * Groups of policies that one thread replays in order, slowest group first. `threshold-push` follows `presage`, whose
 * replicated bytes are its budget.
 */
const JOBS: readonly (readonly string[])[] = [
  ['presage', 'threshold-push'],
  [WITHOUT_FORECASTS],
  ['oracle'],
  ['gdsf'],
  ['w-tinylfu'],
  ['s3-fifo'],
  ['popularity-push'],
  ['cooperative'],
  ['no-parents'],
  ['shielded-lru'],
  ['reactive-lru'],
];

/** Most requests for which Presage is replayed a second time, without forecasts. Beyond that, it would take minutes. */
const TWICE_MAX = 1_000_000;
/** Heap limit of a thread, MiB. The trace and most replay state are typed arrays outside the heap. */
const HEAP_MB = 1_024;
const PROGRESS_MS = 200;

/** Replays a trace under all policies, once for each storage size, on all cores. Reports the share that is done. */
export async function comparePolicies(
  trace: Trace,
  storages: readonly number[],
  options: Omit<ReplayOptions, 'storage'>,
  report: (done: number) => void = () => undefined,
): Promise<ReplayOutcome[]> {
  const groups = JOBS.filter(([first]) => first !== WITHOUT_FORECASTS || trace.requests <= TWICE_MAX);
  const jobs = storages.flatMap((storage) => groups.map((policies) => ({ storage, policies })));
  const total = jobs.length;
  const outcomes: ReplayOutcome[] = [];
  const running = new Set<Float64Array>();
  let finished = 0;
  const timer = setInterval(() => {
    const shares = [...running].reduce((sum, progress) => sum + (progress[0] ?? 0), 0);
    report((finished + shares) / total);
  }, PROGRESS_MS);
  const work = async () => {
    const progress = new Float64Array(new SharedArrayBuffer(8));
    const task: ReplayTask = { trace, options, progress };
    const thread = startThread<ReplayWorker>(import.meta.url, './worker', { heapMb: HEAP_MB, data: task });
    running.add(progress);
    try {
      for (let job = jobs.shift(); job; job = jobs.shift()) {
        const { storage, policies } = job;
        const replayed = await thread.remote.replay(storage, policies);
        outcomes.push(...replayed.map((outcome) => ({ storage, ...outcome })));
        progress[0] = 0;
        finished += 1;
      }
    } finally {
      running.delete(progress);
      await thread.terminate();
    }
  };
  try {
    await Promise.all(Array.from({ length: Math.min(total, availableParallelism()) }, work));
  } finally {
    clearInterval(timer);
  }
  const placeOf = ({ storage, policy }: ReplayOutcome) =>
    storages.indexOf(storage) * POLICIES.length + POLICIES.indexOf(policy);
  return outcomes.sort((a, b) => placeOf(a) - placeOf(b));
}
