import { describe, expect, it } from 'vitest';
import type { Client } from '../../../node/http/admission/client.ts';
import { Quotas } from '../../../node/http/admission/quotas.ts';
import { Backlog } from '../../../node/http/fills/backlog.ts';
import { type Memory, MemoryMonitor } from '../../../node/platform/memory.ts';
import { pooled, recycle } from '../../../node/platform/piece-pool.ts';
import { declareLimit } from '../../../protocol/core/ports/metrics.ts';
import { ampleMachine, processOf, SetMemory } from '../../support/memory.ts';
import { CountingMetrics, StepClock, settled } from '../../support/step-clock.ts';

const MIB = 1024 * 1024;
const QUOTAS = { requests: 99, misses: 99, bandwidth: 99 * MIB };
const world = { ...ampleMachine(), clock: new StepClock(), metrics: new CountingMetrics() };
const limit = declareLimit(world.metrics, 'memory.total', { max: 0 });
const clientOf = (network: number, isExempt = false) => ({ prefixHash: String(network), isExempt }) as Client;

it('large downloads take turns, and small responses never wait for one', async () => {
  const turns: (() => void)[] = [];
  const quotas = new Quotas(QUOTAS, {
    ...world,
    yieldTurn: () => new Promise((resolve) => turns.push(resolve)),
  });
  const served: number[] = [];
  for (const network of [1, 2, 3])
    void quotas
      .admit(clientOf(network))
      .received(70_000)
      ?.then(() => served.push(network));
  expect(quotas.admit(clientOf(4)).received(10_000)).toBeUndefined();
  for (const expected of [[1], [1, 2], [1, 2, 3]]) {
    turns.shift()?.();
    await settled();
    expect(served).toEqual(expected);
  }
  expect(turns).toEqual([]);
});

it('a picture overtakes the long pieces of downloads, but only until it has had as many bytes', async () => {
  const quotas = new Quotas(QUOTAS, { ...world, clock: new StepClock(), yieldTurn: () => settled() });
  const served: string[] = [];
  const receive = async (network: number, name: string, pieces: readonly number[]) => {
    const permit = quotas.admit(clientOf(network));
    for (const bytes of pieces) {
      await permit.received(bytes);
      served.push(name);
    }
  };
  await Promise.all([receive(1, 'download', [MIB]), receive(2, 'picture', [400_000, 400_000, 400_000])]);
  expect(served).toEqual(['picture', 'picture', 'download', 'picture']);
});

describe('When memory runs short', () => {
  function start(level: 'short' | 'exhausted') {
    const [clock, memory] = [new StepClock(), new SetMemory()];
    memory.measure(level);
    const quotas = new Quotas(QUOTAS, { ...world, clock, memory });
    return { clock, memory, quotas, admit: (network: number) => quotas.admit(clientOf(network, true)) };
  }

  it('no request waits for it until it is exhausted', () => {
    const { admit, quotas } = start('short');
    const permits = Array.from({ length: 5_000 }, (_, at) => admit(at % 1_000));
    expect([permits.filter(({ turn }) => turn), quotas.isStrained]).toEqual([[], false]);
  });

  it('64 busy networks do not lock out another one', () => {
    const { admit, quotas } = start('exhausted');
    for (let at = 0; at < 4 * 64; at++) admit(at % 64);
    expect([admit(0).turn, admit(64).turn, quotas.isStrained]).toEqual([
      expect.any(Promise),
      undefined,
      true,
    ]);
  });

  it('a write begins although reads have all places', () => {
    const { admit, quotas } = start('exhausted');
    for (let at = 0; at < 131; at++) admit(at < 4 ? 0 : at);
    const turns = [0, 1_000].map((network) => quotas.admit(clientOf(network, true), 'write').turn);
    expect(turns).toEqual([undefined, undefined]);
  });

  it('a request begins once there is some again, and is refused after 30 s without', async () => {
    const { admit, clock, memory } = start('exhausted');
    for (let network = 0; network < 128; network++) admit(network);
    const early = admit(128).turn?.catch(({ code }) => code);
    await clock.advance(1_000);
    const late = admit(129).turn;
    await clock.advance(29_000);
    memory.measure('short');
    await clock.advance(10);
    expect([await early, await late]).toEqual(['HTTP_OVERLOADED', undefined]);
  });

  it('large bodies reserve memory before they arrive', async () => {
    const backlog = new Backlog(MIB, { ...world, memory: { limit, spareBytes: 20 * MIB } as Memory });
    for (let count = 0; count < 10; count++) backlog.reserve(64 * MIB, Promise.resolve());
    expect([backlog.accepts(64 * MIB), backlog.accepts(10_000)]).toEqual([false, true]);
    await settled();
    expect(backlog.accepts(64 * MIB)).toBe(true);
  });

  it('downloads slow down before it is exhausted', () => {
    const memory = new MemoryMonitor(undefined, world);
    memory.close();
    expect(memory.received(memory.limit.max, false)).toBeInstanceOf(Promise);
  });

  it.each([
    { level: 'ample', total: undefined, pauses: false },
    { level: 'exhausted', total: MIB, pauses: true },
  ])('a picture waits behind downloads only if it is exhausted: $level', ({ total, pauses }) => {
    const memory = new MemoryMonitor(total, { ...world, clock: new StepClock() }, processOf(100 * MIB));
    const quotas = new Quotas(QUOTAS, { ...world, memory });
    const received = (network: number, bytes: number) =>
      quotas.admit(clientOf(network, true)).received(bytes);
    expect(received(1, memory.limit.max + 2 * MIB)).toBeInstanceOf(Promise);
    expect(received(2, 500_000) !== undefined).toBe(pauses);
  });

  it('pictures that do not wait leave no debt to downloads', async () => {
    const clock = new StepClock();
    const memory = new MemoryMonitor(undefined, { ...world, clock });
    expect(memory.received(100 * memory.limit.max, true)).toBeUndefined();
    await clock.advance(1_000);
    expect(memory.received(MIB, false)).toBeUndefined();
  });

  /** Returns a monitor with a limit of 512 MiB. `calls` lists its collections, and its holds of reads. */
  function monitored() {
    const [clock, calls, process] = [new StepClock(), [] as string[], { resident: 200 * MIB }];
    const note = (call: string) => () => void calls.push(call);
    const memory = new MemoryMonitor(
      512 * MIB,
      { ...world, clock },
      {
        ...processOf(0),
        measure: () => processOf(process.resident).measure(),
        collectGarbage: note('collect'),
        holdReads() {
          calls.push('hold');
          return note('resume');
        },
      },
    );
    memory.close();
    return { clock, calls, process, memory };
  }

  it.each([
    { residentMiB: 490, closes: true, expected: ['cut', 'hold', 'collect', 'resume'] },
    { residentMiB: 490, closes: false, expected: ['cut', 'hold'] },
    { residentMiB: 450, closes: true, expected: ['cut', 'cut'] },
  ])(
    'reads stop only while it is critical, and after a cut until that memory is free: $residentMiB MiB, $closes',
    async ({ residentMiB, closes, expected }) => {
      const { clock, calls, process, memory } = monitored();
      memory.onShort(() => calls.push('cut') > 0 && closes);
      process.resident = residentMiB * MIB;
      memory.took(2 * MIB);
      void memory.received(2 * MIB, false);
      await clock.advance(50);
      expect(calls).toEqual(expected);
    },
  );

  it('a thread with nothing to cut reads on after a pause', async () => {
    const { clock, calls, process, memory } = monitored();
    process.resident = 490 * MIB;
    memory.took(2 * MIB);
    await clock.advance(500);
    expect(calls).toEqual(['hold', 'collect', 'resume']);
  });

  it('a page does not pay the debt of others once it is no longer exhausted', async () => {
    const { process, memory } = monitored();
    const resumed: string[] = [];
    process.resident = 450 * MIB;
    void memory.received(200 * MIB, false)?.then(() => resumed.push('download'));
    void memory.received(100_000, true)?.then(() => resumed.push('page'));
    await settled();
    expect(resumed).toEqual([]);
    process.resident = 420 * MIB;
    memory.took(2 * MIB);
    await settled();
    expect(resumed).toEqual(['page']);
  });

  it('no more paused pages continue than fit below the critical level', async () => {
    const { process, memory } = monitored();
    let resumed = 0;
    process.resident = 450 * MIB;
    void memory.received(200 * MIB, false);
    for (let page = 0; page < 100; page++) void memory.received(MIB, true)?.then(() => resumed++);
    process.resident = 440 * MIB;
    for (const expected of [37, 74, 100]) {
      memory.took(2 * MIB);
      await settled();
      expect(resumed).toBe(expected);
    }
  });

  it('a piece pauses if it has run out during the wait for a turn', async () => {
    const { clock, process, memory } = monitored();
    const turn = Promise.withResolvers<void>();
    const quotas = new Quotas(QUOTAS, { ...world, clock, memory, yieldTurn: () => turn.promise });
    let hasGone = false;
    void quotas
      .admit(clientOf(1))
      .received(70_000)
      ?.then(() => (hasGone = true));
    process.resident = 450 * MIB;
    void memory.received(200 * MIB, false);
    turn.resolve();
    await settled();
    expect(hasGone).toBe(false);
  });

  it('idle buffers are freed while it is short', () => {
    const piece = pooled(MIB);
    recycle(piece);
    new MemoryMonitor(MIB, world).close();
    expect(piece.length).toBe(0);
  });
});
