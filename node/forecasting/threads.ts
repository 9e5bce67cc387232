import type { Planner, PlannerOptions } from '../../forecasting/planner/planner.ts';
import type { PlannerThread } from '../../forecasting/planner/thread.ts';
import type { TrainingWorker } from '../../forecasting/training/trainer.ts';
import type { Thread } from '../../protocol/core/ports/threads.ts';
import { startThread } from '../platform/threads.ts';

/** Heap of the planner without the history, MiB: for the decided state, proposals, and a plan that is being computed. */
const PLANNER_HEAP_MB = 1_024;
const TRAINING_HEAP_MB = 512;

/** Starts a planner in a thread of its own. */
export const startPlanner = (options: PlannerOptions): PlannerThread =>
  startThread<Planner>(import.meta.url, './planner-worker', {
    heapMb: PLANNER_HEAP_MB + Math.ceil(options.historyBytes / (1 << 20)) * 2,
    data: options,
  });

/** Starts the thread that trains a neural network. */
export const startTrainingThread = (): Thread<TrainingWorker> =>
  startThread<TrainingWorker>(import.meta.url, './training-worker', { heapMb: TRAINING_HEAP_MB });
