import { workerData } from 'node:worker_threads';
import { Planner, type PlannerOptions } from '../../forecasting/planner/planner.ts';
import { exposeThread } from '../platform/threads.ts';

const yieldTurn = () => new Promise<void>((resolve) => setImmediate(resolve));
exposeThread(() => new Planner(workerData as PlannerOptions, { yieldTurn }));
