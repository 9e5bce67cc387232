import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { systemClock } from '../../../../node/platform/clock.ts';
import { sleep } from '../../../../protocol/core/ports/waiting.ts';
import { NOTICES_PROTOCOL } from '../../../../protocol/purge/notices/messages.ts';
import { inTurns } from '../../../../protocol/purge/notices/turns.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Issues 60 requests on virtual time, each of which takes `replyMs`. */
async function run(roundTripMs: number, replyMs: number) {
  const requests = Array.from({ length: 60 }, (_, id) => ({ id }));
  const startedAt = Date.now();
  let [open, mostOpen, lastMs] = [0, 0, Number.NaN];
  const issue = async (request: object, isLast: boolean) => {
    mostOpen = Math.max(mostOpen, ++open);
    if (isLast) lastMs = Date.now() - startedAt;
    await sleep(systemClock, replyMs);
    open -= 1;
    return request;
  };
  const results = inTurns(requests, issue, roundTripMs, systemClock);
  await vi.runAllTimersAsync();
  expect(await results).toEqual(requests);
  return { mostOpen, lastMs };
}

it('builds no queue at a busy peer', async () => {
  expect((await run(1, 800)).mostOpen).toBe(1);
});

it('overlaps the round trips to a distant peer, and leaves room for other notices', async () => {
  const { mostOpen, lastMs } = await run(300, 300);
  expect(mostOpen).toBeLessThan(NOTICES_PROTOCOL.concurrency);
  expect(lastMs).toBeLessThan(3_000);
});

it('stops waiting for a silent peer', async () => {
  expect((await run(1, 10_000)).lastMs).toBeLessThan(3_000);
});
