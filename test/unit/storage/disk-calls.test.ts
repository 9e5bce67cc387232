import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { callsTo, DiskCalls, isHang } from '../../../node/storage/disks/calls.ts';

describe('The calls to a disk', () => {
  beforeEach(() => void vi.useFakeTimers());
  afterEach(() => void vi.useRealTimers());

  it('wait for a slow disk, however long their queue is', async () => {
    const calls = new DiskCalls('disk', 2);
    const slow = () => calls.run(() => new Promise((resolve) => setTimeout(resolve, 9_000, 'read')));
    const all = Promise.all(Array.from({ length: 20 }, slow));
    await vi.runAllTimersAsync();
    expect(await all).toEqual(Array(20).fill('read'));
  });

  it.each([
    ['grow to their share of the pool on a busy loop', 200, [32, 64, 128, 128, 128]],
    ['keep their limit on a slow disk', 3_000, Array(15).fill(32)],
  ])('%s', async (_, turnMs, expected) => {
    const calls = new DiskCalls('disk', 128);
    const running: (() => void)[] = [];
    for (let left = 480; left > 0; left -= 1)
      void calls.run(() => new Promise<void>((end) => running.push(end)));
    const counts = [];
    while (running.length > 0) {
      await vi.advanceTimersByTimeAsync(turnMs);
      counts.push(running.length);
      for (const end of running.splice(0)) end();
      await vi.advanceTimersByTimeAsync(0);
    }
    expect(counts).toEqual(expected);
  });

  it('leave half of the pool free when all disks hang', () => {
    vi.stubEnv('UV_THREADPOOL_SIZE', '256');
    onTestFinished(() => void vi.unstubAllEnvs());
    let running = 0;
    const disks = Array.from({ length: 12 }, (_, disk) => callsTo(`disk${disk}`));
    for (const calls of disks)
      for (let left = 100; left > 0; left -= 1) void calls.run(() => new Promise(() => (running += 1)));
    expect(running).toBeGreaterThanOrEqual(disks.length);
    expect(running).toBeLessThanOrEqual(128);
  });

  it('fail while one is overdue, and clean up when it has returned', async () => {
    const calls = new DiskCalls('disk', 1);
    const overdue = Promise.withResolvers<string>();
    const done: string[] = [];
    const note = async (what: string) => done.push(what);
    const first = [calls.run(() => overdue.promise, note), calls.run(() => note('queued'))].map((call) =>
      call.catch(isHang),
    );
    await vi.runAllTimersAsync();
    expect(await Promise.all([...first, calls.run(() => note('refused')).catch(isHang)])).toEqual([
      true,
      true,
      true,
    ]);
    await calls.cleanUp(() => note('closed'));
    expect(done).toEqual([]);
    overdue.resolve('late');
    await vi.runAllTimersAsync();
    await calls.run(() => note('next'));
    expect(done).toEqual(['late', 'closed', 'next']);
  });
});
