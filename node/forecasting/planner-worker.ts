import { parentPort, workerData } from 'node:worker_threads';
import * as Comlink from 'comlink';
import nodeEndpoint from 'comlink/dist/esm/node-adapter.mjs';
import { Planner, type PlannerOptions } from '../../forecasting/planner/planner.ts';

if (parentPort !== null) {
  const yieldTurn = () => new Promise<void>((resolve) => setImmediate(resolve));
  Comlink.expose(new Planner(workerData as PlannerOptions, { yieldTurn }), nodeEndpoint(parentPort));
}
