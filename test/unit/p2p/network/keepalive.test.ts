import { describe, expect, it } from 'vitest';
import { createKeepAlive } from '../../../../node/p2p/network/keepalive.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { stepClock } from './step-clock.ts';

const PEER = 'peer' as PopId;

function world(answers: () => number | undefined) {
  const time = stepClock();
  const dead: number[] = [];
  const state = { received: 0, connected: true };
  const keepAlive = createKeepAlive({
    clock: time.clock,
    random: seededRandom(1),
    connected: () => (state.connected ? [PEER] : []),
    ping: (_peer, deadlineMs) =>
      new Promise<void>((resolve, reject) => {
        const delay = answers();
        if (delay === undefined) {
          time.clock.after(deadlineMs, () => reject(new PresageError('PEER_TIMEOUT')));
          return;
        }
        time.clock.after(delay, () => {
          state.received = time.clock.monotonic();
          resolve();
        });
      }),
    lastReceived: () => state.received,
    dead: () => {
      dead.push(time.clock.monotonic());
      state.connected = false;
    },
    tick: () => undefined,
  });
  keepAlive.up(PEER);
  return { ...time, keepAlive, dead, state };
}

describe('KeepAlive', () => {
  it('reports the shortest recent round trip, ignoring the first ping', async () => {
    const times = [500, 40, 30, 60];
    const { run, keepAlive } = world(() => times.shift() ?? 35);
    await run(450);
    expect(keepAlive.roundTripMs(PEER)).toBeUndefined();
    await run(2_000);
    expect(keepAlive.roundTripMs(PEER)).toBe(30);
    await run(120_000);
    expect(keepAlive.roundTripMs(PEER)).toBe(35);
    keepAlive.down(PEER);
    expect(keepAlive.roundTripMs(PEER)).toBeUndefined();
  });
  it('suspects a connection as soon as one ping is overdue', async () => {
    let alive = true;
    const { run, keepAlive, dead } = world(() => (alive ? 300 : undefined));
    for (let second = 1; second <= 60; second += 1) {
      await run(1_000 * second);
      expect(keepAlive.isResponsive(PEER)).toBe(true);
    }
    alive = false;
    await run(67_000);
    expect([keepAlive.isResponsive(PEER), dead]).toEqual([false, []]);
    expect(keepAlive.isSilent(PEER)).toBe(true);
  });
  it('declares a peer dead only after twenty seconds of silence', async () => {
    let alive = true;
    const { run, dead } = world(() => (alive ? 20 : undefined));
    await run(60_000);
    expect(dead).toEqual([]);
    alive = false;
    await run(120_000);
    expect(dead).toHaveLength(1);
    expect(dead[0]).toBeGreaterThan(75_000);
    expect(dead[0]).toBeLessThan(90_000);
  });
  it('keeps a peer that sends data although its pings time out', async () => {
    const { run, dead, state, clock } = world(() => undefined);
    for (let at = 1_000; at <= 120_000; at += 1_000) {
      state.received = clock.monotonic();
      await run(at);
    }
    expect(dead).toEqual([]);
  });
  it('keeps a peer after the local event loop was blocked', async () => {
    const { run, dead, block } = world(() => 20);
    await run(30_000);
    block(60_000);
    await run(91_000);
    expect(dead).toEqual([]);
    await run(200_000);
    expect(dead).toEqual([]);
  });
});
