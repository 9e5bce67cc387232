import { setImmediate } from 'node:timers/promises';
import { describe, expect, it, vi } from 'vitest';
import { DEFAULT_QUOTAS, Quotas } from '../../../node/http/admission/quotas.ts';
import { Cancellation } from '../../../node/http/messages/cancellation.ts';
import { during, Stopwatch, waitInLine } from '../../../node/http/messages/stopwatch.ts';
import { LoopLagMonitor } from '../../../node/platform/loop-lag.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { ampleMachine } from '../../support/memory.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';

function start() {
  const clock = new StepClock();
  const state = { lagMs: 0, watchers: 0 };
  const watch = () => {
    state.watchers += 1;
    return () => void state.watchers--;
  };
  const deps = { clock, loop: { watch, lagMs: () => state.lagMs } };
  return { clock, state, deps, stopwatch: new Stopwatch(deps) };
}

describe('A stopwatch', () => {
  it('charges overlapping waits once, to the most specific, and the rest to other', async () => {
    const { clock, state, stopwatch } = start();
    void during(stopwatch, 'disk', sleep(clock, 70), true);
    void during(stopwatch, 'origin', sleep(clock, 50));
    void during(stopwatch, 'connection', sleep(clock, 10));
    await clock.advance(100);
    expect(stopwatch.read()).toEqual({ connection: 10, origin: 40, disk: 20, other: 30 });
    expect(state.watchers).toBe(0);
  });

  it('blames the processor for the time by which the event loop is behind', async () => {
    const { clock, state, stopwatch } = start();
    const end = stopwatch.begin('origin');
    await clock.advance(1_000);
    state.lagMs = 300;
    end();
    expect(stopwatch.read()).toEqual({ origin: 700, processor: 300 });
  });

  it('goes on in another thread, whose delay is a wait for the processor', async () => {
    const { clock, deps, stopwatch } = start();
    void during(stopwatch, 'memory', sleep(clock, 40));
    await clock.advance(40);
    const arrival = structuredClone(stopwatch.arrival);
    await clock.advance(500);
    const next = new Stopwatch(deps, arrival);
    expect([next.startedAt, next.read()]).toEqual([stopwatch.startedAt, { memory: 40, processor: 500 }]);
  });

  it('believes a parent only as far as it has waited for it', async () => {
    const { clock, stopwatch } = start();
    stopwatch.begin('peer');
    await clock.advance(100);
    stopwatch.explain('peer', { connection: 30, origin: 1e9, collapsed: 5 });
    expect(stopwatch.read()).toEqual({ peer: 0, connection: 30, origin: 70 });
  });

  it('reports nothing for a prompt request, and no time of an endless stream', async () => {
    const { clock, state, stopwatch } = start();
    stopwatch.begin('origin');
    expect(stopwatch.read()).toBeUndefined();
    await clock.advance(20);
    stopwatch.stop();
    stopwatch.begin('client');
    await clock.advance(60_000);
    expect([stopwatch.read(), state.watchers]).toEqual([{ origin: 20 }, 0]);
  });
});

it.each([
  ['entered', 10, 0],
  ['aborted', 20, 1],
  ['expired', 30, 1],
] as const)('a wait in a line ends once, when it is %s', async (end, ms, leaves) => {
  const { clock, stopwatch } = start();
  const [signal, leave] = [new Cancellation(), vi.fn()];
  clock.after(end === 'aborted' ? 20 : 50, () => signal.abort('gone'));
  const waiting = waitInLine('quota', { clock, signal, stopwatch, patienceMs: 30 }, (enter) => {
    if (end === 'entered') clock.after(10, enter);
    return leave;
  });
  await clock.advance(100);
  expect([await waiting, stopwatch.read()?.quota, leave.mock.calls.length]).toEqual([end, ms, leaves]);
});

describe('Quotas name their waits:', () => {
  const client = { address: '', region: '' as RegionId, prefixHash: 'a', isFront: false, isExempt: false };
  function quotasOf(misses: number) {
    const { clock, stopwatch } = start();
    const machine = ampleMachine();
    const deps = { ...machine, clock, metrics: new CountingMetrics() };
    return { clock, stopwatch, machine, quotas: new Quotas({ ...DEFAULT_QUOTAS, misses }, deps) };
  }

  it('the rate of misses is a quota', async () => {
    const { clock, stopwatch, quotas } = quotasOf(1);
    await quotas.admit(client).beforeFetch();
    void quotas.admit(client, 'read', false, stopwatch).beforeFetch();
    await clock.advance(1_000);
    expect(stopwatch.read()).toEqual({ quota: 1_000 });
  });

  it('a place that is lacking only while memory is exhausted is memory', async () => {
    const { clock, stopwatch, quotas, machine } = quotasOf(1_000);
    machine.memory.isExhausted = true;
    while (!quotas.admit(client).turn);
    quotas.admit(client, 'read', false, stopwatch);
    await clock.advance(1_000);
    expect(stopwatch.read()).toEqual({ memory: 1_000 });
  });
});

it('the lag of a real event loop covers a stall, also for the events that follow its timers', async () => {
  const loop = new LoopLagMonitor();
  expect(loop.lagMs()).toBe(0);
  const unwatch = loop.watch();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 120);
  const inStall = loop.lagMs();
  await setImmediate();
  await setImmediate();
  unwatch();
  expect(Math.min(inStall, loop.lagMs())).toBeGreaterThan(100);
});
