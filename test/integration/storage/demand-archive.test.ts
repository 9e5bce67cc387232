import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { DemandArchive } from '../../../actors/forecasts/archive.ts';
import { Planner } from '../../../forecasting/planner/planner.ts';
import { openLevel } from '../../../node/storage/level.ts';
import { ACCURACY, HISTORY, LEARNED } from '../../../node/storage/storage.ts';
import { inProcess } from '../../support/in-process.ts';
import { PLANNER, steadyMinute } from '../../support/steady-demand.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

const FILES = 150;
const FIRST = steadyMinute(0, FILES);
const demandIn = (planner: Planner) =>
  FIRST.resources.map(({ key16 }) => planner.explain(key16, FIRST.to).demand);

async function begin() {
  const directory = await mkdtemp(join(tmpdir(), 'presage-archive-'));
  const world = { log: silentLog, metrics: new CountingMetrics() };
  const database = await openLevel(join(directory, 'db'), world);
  onTestFinished(() => database.close().then(() => rm(directory, { recursive: true })));
  const history = database.table(HISTORY);
  const tables = { history, learned: database.table(LEARNED), accuracy: database.table(ACCURACY) };
  const archive = new DemandArchive({
    ...tables,
    ...world,
    names: { keep: async () => undefined, forget: async () => undefined },
  });
  const [planner, next] = [new Planner(PLANNER), new Planner(PLANNER)];
  planner.addSummary(FIRST);
  const save = () => archive.save(inProcess(planner));
  const restore = () => archive.restore(inProcess(next));
  return { ...world, history, planner, next, save, restore };
}

describe('DemandArchive', () => {
  it('saves and restores the whole history in small parts', async () => {
    const { history, planner, next, save, restore } = await begin();
    const written = vi.spyOn(history, 'batch');
    await save();
    for (const [writes] of written.mock.calls) expect(writes.length).toBeLessThan(FILES / 4);
    const read = vi.spyOn(next, 'restoreRows');
    await restore();
    for (const [rows] of read.mock.calls) expect(rows.length).toBeLessThan(FILES / 4);
    expect(demandIn(next)).toEqual(demandIn(planner));
    expect(next.status().series).toBe(5 * FILES);
    expect(next.addSummary(FIRST)).toBeUndefined();
  });

  it('ends a save although summaries keep arriving, and writes those with the next', async () => {
    const { history, planner, next, save, restore } = await begin();
    const batch = history.batch.bind(history);
    let minute = 0;
    const interrupting = vi.spyOn(history, 'batch').mockImplementation((writes) => {
      minute += 1;
      planner.addSummary(steadyMinute(minute, FILES));
      return batch(writes);
    });
    await save();
    for (const { key16 } of FIRST.resources) expect(await history.get(key16)).toBeDefined();
    interrupting.mockRestore();
    await save();
    await restore();
    expect(demandIn(next)).toEqual(demandIn(planner));
  });

  it('ends the save of an epoch before that of a stop', async () => {
    const { save } = await begin();
    const ended: string[] = [];
    await Promise.all(['epoch', 'stop'].map((name) => save().then(() => ended.push(name))));
    expect(ended).toEqual(['epoch', 'stop']);
  });

  it('counts the damaged rows of all parts', async () => {
    const { history, metrics, next, save, restore } = await begin();
    await save();
    for (const digit of ['0', 'f']) await history.put(digit.repeat(32), ['damaged']);
    await restore();
    expect(next.status().resources).toBe(FILES - 1);
    expect(metrics.counts.get('errors_total STORE_CORRUPT')).toBe(2);
  });
});
