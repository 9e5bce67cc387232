import { beforeEach, describe, expect, it } from 'vitest';
import { FetchQueue } from '../../../node/http/admission/fetch-queue.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';

const TURN_MS = 40;

let clock: StepClock;
let queue: FetchQueue;
let begun: number;

beforeEach(() => {
  [clock, begun] = [new StepClock(), 0];
  queue = new FetchQueue({ clock, metrics: new CountingMetrics(), yieldTurn: () => sleep(clock, TURN_MS) });
});

/** Returns the number of refused fetches. */
function offer(count: number, inFlight = 1): number {
  let refused = 0;
  for (let at = 0; at < count; at += 1)
    if (!queue.admit(inFlight)) refused += 1;
    else void Promise.resolve(queue.turn()).then(() => (begun += 1));
  return refused;
}

async function flood(turns: number): Promise<number> {
  let refused = 0;
  for (let turn = 0; turn < turns; turn += 1) {
    refused += offer(48);
    await clock.advance(TURN_MS);
  }
  return refused;
}

describe('FetchQueue', () => {
  it('begins a few fetches in each turn, and refuses none of a burst', async () => {
    expect(offer(5_000, 1_000)).toBe(0);
    await clock.advance(TURN_MS);
    expect(begun).toBe(16);
    await clock.advance(20_000);
    expect(begun).toBe(5_000);
  });

  it('refuses the surplus of a flood, and begins as many fetches as before', async () => {
    await flood(200);
    const before = begun;
    expect(await flood(100)).toBe(100 * 32);
    expect(begun - before).toBe(100 * 16);
  });

  it('refuses a busy network before a quiet one', async () => {
    await flood(200);
    await clock.advance(5 * TURN_MS);
    expect([queue.admit(200), queue.admit(1)]).toEqual([false, true]);
  });

  it('keeps the free places of a standing queue for requests that are on their way', async () => {
    expect(queue.admit(1, 5_000)).toBe(true);
    await flood(200);
    await clock.advance(5 * TURN_MS);
    expect([queue.admit(1, 10), queue.admit(1, 200)]).toEqual([true, false]);
  });

  it('takes a burst again once the flood has ended', async () => {
    await flood(200);
    await clock.advance(3_000);
    expect(offer(3_000, 1_000)).toBe(0);
  });
});
