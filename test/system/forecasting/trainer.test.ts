import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { forecastDemand } from '../../../forecasting/demand/forecast.ts';
import { freshNetwork } from '../../../forecasting/models/recurrent.ts';
import type { Series } from '../../../forecasting/series/series.ts';
import { NetworkTrainer, trainNetwork } from '../../../forecasting/training/trainer.ts';
import { startTrainingThread } from '../../../node/forecasting/threads.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { openLevel } from '../../../node/storage/level.ts';
import { NEURAL_NETWORK } from '../../../node/storage/storage.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

const warnings: string[] = [];
const log: Log = {
  debug: () => undefined,
  info: () => undefined,
  warn: (message) => warnings.push(message),
  error: (message) => warnings.push(message),
  child: () => log,
};
const metrics = { count: () => undefined, gauge: () => undefined, observe: () => undefined };
const HOUR = 3_600_000;
const NOW = 400 * HOUR;
const BACKTEST = { series: 1, without: 2, with: 1 };

/** Counts from the logistic map, which no linear model can predict. */
const ruled = (): Series[] =>
  Array.from({ length: 24 }, (_, i) => {
    let x = 0.3 + 0.01 * i;
    const values = Float64Array.from({ length: 336 }, () => {
      x = 3.6 * x * (1 - x);
      return Math.round(1000 * (0.3 + x));
    });
    return { id: `series ${i}`, startMs: 0, stepMs: HOUR, values };
  });

let directory = '';
let database: Database;
const trainers: NetworkTrainer[] = [];
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'presage-network-'));
  database = await openLevel(directory, { log, metrics });
});
afterEach(async () => {
  await Promise.all(trainers.splice(0).map((trainer) => trainer.close()));
  await database.close();
  await rm(directory, { recursive: true });
});

async function open(windows = 1_600): Promise<NetworkTrainer> {
  const table = database.table(NEURAL_NETWORK);
  const trainer = await NetworkTrainer.open(
    { table, clock: systemClock, random: seededRandom(1), log, metrics, startTrainingThread },
    windows,
  );
  trainers.push(trainer);
  return trainer;
}
const source = async () => ruled();

describe('NetworkTrainer', () => {
  it('adopts a network that improves forecasts, and restores it after a restart', async () => {
    const first = await open();
    expect(first.status.state).toBe('none');
    const training = first.consider(NOW, source);
    expect(first.status.state).toBe('training');
    await training;
    const { status, parameters: network } = first;
    expect(status).toMatchObject({ state: 'in-use', trainedAt: NOW, adopted: 1 });
    expect(status.backtest?.with).toBeLessThan(0.7 * (status.backtest?.without ?? 0));
    // The neural network should be selected for the nonlinear series, but not for a plain daily curve.
    const empty = { start: 336 * HOUR, stepMs: 60_000, values: [] };
    const curve = Float64Array.from({ length: 336 }, (_, t) => 1000 + 300 * Math.sin((t / 12) * Math.PI));
    const request = { now: 336 * HOUR, windowMs: 30_000, horizonMs: 2 * HOUR, level: 0.9, network: network! };
    const modelOf = (values: Series['values']) =>
      forecastDemand({ id: '', minute: empty, ten: empty, hour: { start: 0, stepMs: HOUR, values } }, request)
        .model;
    const models = ruled()
      .slice(0, 4)
      .map(({ values }) => modelOf(values));
    expect(models.filter((model) => model.includes('gru')).length).toBeGreaterThan(2);
    expect(modelOf(curve)).not.toContain('gru');

    const second = await open();
    expect(second.parameters).toEqual(network);
    expect(second.status).toMatchObject({ state: 'in-use', trainedAt: NOW, backtest: status.backtest });
  });

  it('trains again after a day', async () => {
    const saved = { parameters: freshNetwork(seededRandom(2)), trainedAt: NOW, trial: BACKTEST };
    await database.table(NEURAL_NETWORK).put('network', saved);
    const trainer = await open();
    void trainer.consider(NOW + HOUR, source);
    expect(trainer.status.state).toBe('in-use');
    void trainer.consider(NOW + 25 * HOUR, source);
    expect(trainer.status.state).toBe('training');
  });

  it('ignores a saved network of another shape', async () => {
    const saved = { parameters: new Float64Array(3), trainedAt: NOW, trial: BACKTEST };
    await database.table(NEURAL_NETWORK).put('network', saved);
    warnings.length = 0;
    const trainer = await open();
    expect(trainer.parameters).toBeUndefined();
    expect(trainer.status.state).toBe('none');
    expect(warnings.length).toBeGreaterThan(0);
  });

  it('refuses a network that does not improve forecasts', async () => {
    const trainer = await open(8);
    await trainer.consider(NOW, source);
    expect(trainer.status).toMatchObject({ state: 'none', refused: 1 });
    expect(trainer.parameters).toBeUndefined();
    expect(await database.table(NEURAL_NETWORK).get('network')).toBeUndefined();
  });

  it('waits until there are enough series', async () => {
    const trainer = await open();
    await trainer.consider(NOW, async () => ruled().slice(0, 3));
    expect(trainer.status).toMatchObject({ state: 'none', adopted: 0, refused: 0, failed: 0 });
  });

  it('cancels a training when it is closed', async () => {
    const trainer = await open(10_000_000);
    const training = trainer.consider(NOW, source);
    await trainer.close();
    await training;
    expect(trainer.status).toMatchObject({ state: 'none', failed: 0 });
  });
});

describe('trainNetwork', () => {
  it('returns the same parameters for the same series and seed', () => {
    const train = () => {
      const random = seededRandom(23);
      return trainNetwork(
        freshNetwork(random),
        ruled().map(({ values }) => Float64Array.from(values)),
        80,
        random,
      );
    };
    expect(train()).toEqual(train());
  });
});
