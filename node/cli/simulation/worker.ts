import { workerData } from 'node:worker_threads';
import { exposeThread } from '../../platform/threads.ts';
import { WITHOUT_FORECASTS } from './foresight.ts';
import { bestThreshold, Oracle, PopularityPush, REACTIVE_POLICIES, ThresholdPush } from './policies.ts';
import { PresagePolicy } from './presage.ts';
import { type Policy, type PolicyOutcome, Replay, type ReplayOptions } from './replay.ts';
import { withSlices } from './slices.ts';
import type { Trace } from './trace.ts';

/** Input of a replay thread. */
export interface ReplayTask {
  readonly trace: Trace;
  readonly options: Omit<ReplayOptions, 'storage'>;
  /** Share of its current job that the thread has done, in a `SharedArrayBuffer`. */
  readonly progress: Float64Array;
}

/** Replays the trace of its thread under the requested policies. */
export class ReplayWorker {
  readonly #task: ReplayTask;

  constructor(task: ReplayTask) {
    this.#task = { ...task, trace: withSlices(task.trace) };
  }

  replay(storage: number, policies: readonly string[]): PolicyOutcome[] {
    const { trace, options, progress } = this.#task;
    const outcomes: PolicyOutcome[] = [];
    for (const name of policies) {
      const policy = createPolicy(name, trace, outcomes.at(-1)?.prefetchedBytes ?? 0);
      const outcome = new Replay(trace, { ...options, storage }, policy).run((share) => {
        progress[0] = (outcomes.length + share) / policies.length;
      });
      outcomes.push(outcome);
    }
    return outcomes;
  }
}

/** `budget`: bytes that `threshold-push` may replicate. */
function createPolicy(name: string, trace: Trace, budget: number): Policy {
  switch (name) {
    case 'popularity-push':
      return new PopularityPush();
    case 'presage':
      return new PresagePolicy();
    case WITHOUT_FORECASTS:
      return new PresagePolicy({ hasForecasts: false });
    case 'threshold-push':
      return new ThresholdPush(trace, bestThreshold(trace, budget));
    case 'oracle':
      return new Oracle(trace);
    default: {
      const reactive = REACTIVE_POLICIES.find((policy) => policy.name === name);
      if (!reactive) throw new Error(`no policy is called ${name}`);
      return reactive;
    }
  }
}

exposeThread(() => new ReplayWorker(workerData as ReplayTask));
