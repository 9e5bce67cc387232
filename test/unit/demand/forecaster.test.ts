import { describe, expect, it, vi } from 'vitest';
import {
  createForecaster,
  type ForecasterMessage,
  type ForecasterStatus,
} from '../../../actors/forecasts/forecaster.ts';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import type { AccuracyTally } from '../../../forecasting/demand/accuracy.ts';
import type { EpochInput } from '../../../forecasting/planner/messages.ts';
import { Planner } from '../../../forecasting/planner/planner.ts';
import { previewCharter, standaloneNetwork } from '../../../node/cluster/standalone.ts';
import { loadConfig } from '../../../node/config/config.ts';
import type { Decision } from '../../../protocol/consensus/decision/decision.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import type { Summary } from '../../../protocol/demand/summary.ts';
import { inProcess } from '../../support/in-process.ts';
import { MAILBOX } from '../../support/mailbox.ts';
import { steadyMinute } from '../../support/steady-demand.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';

const EPOCH_MS = 10_000;
const self = `12D3KooW${'a'.repeat(44)}` as PopId;
const region = 'local' as RegionId;
const charter = previewCharter(
  loadConfig({ flags: { region, origin: 'http://o.example', 'epoch-length': `${EPOCH_MS}ms` } }),
);
const KEY16 = '0123456789abcdef0123456789abcdef' as Key16;

/** An in-memory table that outlives the actor. */
function table<V>(rows = new Map<string, V>()): Table<V> {
  return {
    name: 'learned',
    get: async (key) => rows.get(key),
    async *entries() {
      yield* rows;
    },
    put: async (key, value) => void rows.set(key, value),
    del: async (key) => void rows.delete(key),
    batch: async (writes) => {
      for (const write of writes)
        write.type === 'put' ? rows.set(write.key, write.value) : rows.delete(write.key);
    },
  };
}

const summary = (sequence: number, to: number, count: number): Summary => ({
  pop: self,
  sequence,
  from: to - EPOCH_MS,
  to,
  requests: count,
  bytes: count,
  tail: { requests: 0, bytes: 0 },
  capacities: { storageBudgetMiB: 10, storageFreeMiB: 10, fillKiBps: 100, load: 0, state: 'up' },
  resources: [
    {
      key16: KEY16,
      site: 'default' as SiteId,
      size: 1_000,
      kind: 1,
      group: 1,
      clients: [1, 0],
      regions: [{ region, count, bytes: count }],
    },
  ],
  rateSums: [],
  coRequested: [],
});

async function forecaster(options: {
  /** Awaited between batches of forecasts. */
  yieldTurn?: () => Promise<void>;
  history?: Table<readonly unknown[]>;
  learned?: Table<unknown>;
  accuracy?: Table<AccuracyTally>;
  Planner?: typeof Planner;
}) {
  const clock = new StepClock();
  const planned: number[] = [];
  const metrics = new CountingMetrics();
  const system = new ActorSystem({
    clock,
    log: silentLog,
    metrics,
    yieldTurn: settled,
  });
  const actor = system.run(
    system.reference<ForecasterMessage>('forecaster', MAILBOX),
    createForecaster({
      ...standaloneNetwork(self),
      shares: () => [],
      names: { keep: async () => undefined, forget: async () => undefined },
      planner: () => {
        const members = [{ id: self, name: 'a', region }];
        const planner = {
          self,
          region,
          charter,
          charterHash: '',
          members,
          historyBytes: 64 << 20,
        };
        return {
          remote: inProcess(new (options.Planner ?? Planner)(planner, options)),
          died: new Promise<never>(() => undefined),
          terminate: async () => undefined,
        };
      },
      capacities: () => ({ ...summary(1, EPOCH_MS, 1).capacities }),
      ready: () => undefined,
      members: () => [{ id: self, name: 'a', region }],
      neuralNetwork: () => undefined,
      demand: { speed: 1, now: () => clock.now(), at: (real) => real },
      events: { emit: () => undefined },
      history: options.history ?? table(),
      learned: options.learned ?? table(),
      accuracy: options.accuracy ?? table(),
      epochMs: EPOCH_MS,
      planned: (_wanted, epoch) => void planned.push(epoch),
    }),
  );
  await system.start(system.group('root', 'one-for-one', { restarts: 0, withinMs: 1 }, [actor]), (error) => {
    throw error;
  });
  const status = () => actor.ask<ForecasterStatus>((reply) => ({ type: 'status', reply }), 1_000);
  /** Runs `count` epochs with 30 requests for the resource in each. */
  const epochs = async (count: number, first = 1) => {
    for (let epoch = first; epoch < first + count; epoch += 1) {
      await clock.advance(EPOCH_MS - 3_000);
      actor.tell({ type: 'summary', summary: summary(epoch, clock.now(), 30) });
      actor.tell({ type: 'closed', epoch });
      await clock.advance(3_000);
    }
  };
  return { actor, planned, status, epochs, system, clock, metrics };
}

describe('Forecaster', () => {
  it('forecasts established series and plans once per epoch', async () => {
    const { planned, status, epochs } = await forecaster({});
    await epochs(12);
    expect(planned).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
    const { epochs: records, resources, forecastAccuracy } = await status();
    expect(records).toHaveLength(12);
    expect(records.at(-1)?.forecasts).toBe(1);
    expect(resources).toBe(1);
    expect(forecastAccuracy[0]?.samples).toBeGreaterThan(0);
  });

  it('lists each decision with its epoch, also if a faster PoP has brought it about before the forecasts', async () => {
    let height = 0;
    class Member extends Planner {
      override prepare(input: EpochInput) {
        return { ...super.prepare(input), plan: undefined };
      }
      override planAgreed() {
        return {
          basis: 'agreed' as const,
          height,
          hash: '',
          forecasts: [],
          totals: [],
          charterDiffers: false,
        };
      }
    }
    const { actor, clock, status } = await forecaster({ Planner: Member });
    const decide = async (afterMs: number) => {
      await clock.advance(afterMs);
      height += 1;
      actor.tell({ type: 'decided', decision: { height, roster: [self] } as unknown as Decision });
      await settled();
    };
    // The forecasts begin 2 s after the end of the window.
    const delays = [2_100, 1_900, 1_900, 2_100, 1_900];
    for (const [at, delayMs] of delays.entries()) {
      actor.tell({ type: 'closed', epoch: at + 1 });
      await settled();
      await decide(delayMs);
      await clock.advance(EPOCH_MS - delayMs);
    }
    // An extra decision, as on a PoP that leaves, takes no epoch from the next one.
    await decide(0);
    actor.tell({ type: 'closed', epoch: 6 });
    await settled();
    await decide(2_100);
    const { epochs } = await status();
    expect(epochs.map(({ decision }) => decision?.height)).toEqual([1, 2, 3, 4, 5, 7]);
    expect(epochs.map(({ tookMs }) => tookMs)).toEqual([...delays, 2_100]);
  });

  it('stays responsive and skips epochs while a forecast is in progress', async () => {
    const gate = Promise.withResolvers<void>();
    const { planned, status, epochs } = await forecaster({ yieldTurn: () => gate.promise });
    await epochs(12);
    expect(await status()).toMatchObject({ resources: 1, forecasting: { pending: 1, done: 0 } });
    const before = planned.length;
    expect(before).toBeLessThan(12);
    gate.resolve();
    await settled();
    await epochs(1, 13);
    expect(planned.slice(before)).toEqual([before + 1, 13]);
    expect((await status()).forecasting).toMatchObject({ pending: 0, done: 2, restarts: 0 });
  });

  it.each([
    ['counts a failed forecast', false, 1],
    ['counts no error for a forecast that its own stop has ended', true, undefined],
  ])('%s', async (_title, isStopped, errors) => {
    const gate = Promise.withResolvers<void>();
    const { epochs, system, metrics } = await forecaster({ yieldTurn: () => gate.promise });
    await epochs(12);
    if (isStopped) await system.stop(1_000);
    gate.reject(new Error('the thread has ended'));
    await settled();
    expect(metrics.counts.get('errors_total INTERNAL')).toBe(errors);
  });

  it('forecasts no further when it stops, and saves the whole history', async () => {
    const files = 100;
    const gate = Promise.withResolvers<void>();
    const yieldTurn = vi.fn(() => gate.promise);
    const rows = new Map<string, readonly unknown[]>();
    const { actor, clock, status, system } = await forecaster({ yieldTurn, history: table(rows) });
    for (let minute = 0; minute < 5; minute += 1) {
      const from = clock.now();
      await clock.advance(60_000);
      actor.tell({ type: 'summary', summary: { ...steadyMinute(minute, files), from, to: clock.now() } });
    }
    actor.tell({ type: 'closed', epoch: 1 });
    await clock.advance(3_000);
    expect((await status()).forecasting.pending).toBeGreaterThan(files);
    expect(rows.size).toBe(0);

    await system.stop(1_000);
    gate.resolve();
    await settled();
    expect(yieldTurn).toHaveBeenCalledOnce();
    expect(rows.size).toBe(files);
  });

  it('restores its history after a restart', async () => {
    const [history, learned] = [table<readonly unknown[]>(), table<unknown>()];
    const first = await forecaster({ history, learned });
    await first.epochs(3);
    await first.system.stop(1_000);
    const second = await forecaster({ history, learned });
    expect((await second.status()).resources).toBe(1);
  });

  it('restores its accuracy tallies after a crash', async () => {
    const [history, accuracy] = [table<readonly unknown[]>(), table<AccuracyTally>()];
    const first = await forecaster({ history, accuracy });
    await first.epochs(12);
    const { forecastAccuracy: before } = await first.status();
    expect(before[0]?.samples).toBeGreaterThan(5);
    const second = await forecaster({ history, accuracy });
    expect((await second.status()).forecastAccuracy).toEqual(before);
  });
});
