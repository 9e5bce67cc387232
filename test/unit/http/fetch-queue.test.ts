import { beforeEach, describe, expect, it } from 'vitest';
import { FetchQueue, FLOODED } from '../../../node/http/admission/fetch-queue.ts';
import { Cancellation } from '../../../node/http/messages/cancellation.ts';
import type { Kind } from '../../../node/platform/gate.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { ampleMachine } from '../../support/memory.ts';
import { CountingMetrics, StepClock, settled } from '../../support/step-clock.ts';

/** With 16 fetches in a turn, the processor begins 100 a second. */
const TURN_MS = 160;

let clock: StepClock;
let queue: FetchQueue;
let hasMemory: boolean;
let begun: string[];
/** The waits of the refused fetches, ms. */
let refused: number[];

beforeEach(() => {
  [clock, hasMemory, begun, refused] = [new StepClock(), true, [], []];
  const deps = {
    ...ampleMachine(),
    clock,
    metrics: new CountingMetrics(),
    yieldTurn: () => sleep(clock, TURN_MS),
  };
  queue = new FetchQueue(deps, () => hasMemory);
});

function offer(count: number, network = 'crowd', kind: Kind = 'read', signal = new Cancellation()): void {
  const since = clock.monotonic();
  for (let at = 0; at < count; at += 1)
    Promise.resolve(queue.turn(network, kind, signal)).then(
      () => begun.push(`${network} ${kind}`),
      (error) => error === FLOODED && refused.push(clock.monotonic() - since),
    );
}

/** Offers three times what the processor can take, from 1,000 networks. */
async function flood(seconds: number, kind: Kind = 'read'): Promise<void> {
  for (let serial = 0; serial < 300 * seconds; serial += 1) {
    offer(1, `${serial % 1_000}`, kind);
    if (serial % 48 === 47) await clock.advance(TURN_MS);
  }
}

describe('FetchQueue', () => {
  it('begins a few fetches in each turn, and refuses none of one network whose burst takes 20 s', async () => {
    offer(2_000);
    await clock.advance(TURN_MS);
    expect([begun.length, queue.waiting]).toEqual([16, 1_984]);
    await clock.advance(20_000);
    expect([begun.length, queue.waiting, refused]).toEqual([2_000, 0, []]);
  });

  it('refuses only fetches that have waited for 10 s, and begins as many as before', async () => {
    await flood(20);
    expect(begun).toHaveLength(20 * 100);
    expect(new Set(refused)).toEqual(new Set([10_000]));
    await clock.advance(10_000);
    expect(queue.waiting).toBe(0);
  });

  it('lets a quiet network go before the rest of a busy one', async () => {
    offer(900);
    offer(1, 'visitor');
    await clock.advance(TURN_MS);
    expect(begun[1]).toBe('visitor read');
  });

  it.each([
    ['write', 'read'],
    ['read', 'write'],
    ['cached', 'read'],
  ] as const)('gives the kind %s the next turn in a flood of the kind %s', async (own, others) => {
    await flood(4, others);
    offer(1, 'visitor', own);
    await clock.advance(TURN_MS);
    expect(begun).toContain(`visitor ${own}`);
  });

  it('refuses neither writes nor revalidations for lack of memory', async () => {
    hasMemory = false;
    for (let network = 0; network < 256; network += 1) offer(1, `${network}`);
    for (const kind of ['cached', 'write', 'read'] as const) offer(1, 'visitor', kind);
    await clock.advance(29_000);
    expect(refused).toEqual([10_000]);
    await clock.advance(30_000);
    hasMemory = true;
    await clock.advance(TURN_MS);
    expect([refused.length, begun]).toEqual([257, ['visitor write', 'visitor cached']]);
  });

  it('refuses a write only after 30 s, also in a flood of writes', async () => {
    for (let network = 0; network < 3_100; network += 1) offer(1, `${network}`, 'write');
    await clock.advance(31_000);
    expect(new Set(refused)).toEqual(new Set([30_000]));
  });

  it('spends no turn on a client that has left', async () => {
    const signal = new Cancellation();
    offer(100, 'gone', 'read', signal);
    signal.abort(new Error('left'));
    await settled();
    expect(queue.waiting).toBe(0);
    offer(16);
    await clock.advance(TURN_MS);
    expect(begun).toEqual(Array(16).fill('crowd read'));
  });
});
