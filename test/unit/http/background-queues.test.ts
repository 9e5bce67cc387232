import { describe, expect, it } from 'vitest';
import { Cancellation } from '../../../node/http/messages/cancellation.ts';
import { BackgroundQueues, type Turn } from '../../../node/http/origins/background.ts';
import { ownResponse } from '../../../node/http/origins/bodies.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { EPOCH_MS, lifeClock, ProcessLife, VirtualClock } from '../../sim/world/clock.ts';
import { SimulatedMetrics } from '../../sim/world/metrics.ts';

/** Returns a queue that has just got a response, before an origin that takes 100 ms. */
function queueAfter(status: number, retryAfter?: string) {
  const time = new VirtualClock();
  const clock = lifeClock(new ProcessLife(), time, () => 0);
  const queues = new BackgroundQueues({ clock, metrics: new SimulatedMetrics() });
  const queue = queues.ofServers(['http://a.test']);
  queue.observe({ status, headers: retryAfter ? [['retry-after', retryAfter]] : [], receivedAt: EPOCH_MS });
  const startedAt = time.now;
  const events: string[] = [];
  const ask = (name: string, turn: Turn) =>
    void queue
      .fetch(turn, async () => {
        events.push(`${name} ${time.now - startedAt}`);
        await sleep(clock, 100);
        return ownResponse(200, [], '', clock.now());
      })
      .catch((error: unknown) => events.push(`${name} ${codeOf(error)}`));
  return { time, queues, queue, events, ask };
}

describe('The queue of background requests', () => {
  it.each([
    [429, '120', 120_000],
    [403, '30', 30_000],
    [503, new Date(EPOCH_MS + 45_000).toUTCString(), 45_000],
    [429, '9'.repeat(400), 300_000],
    [429, 'soon', 1_000],
    [503, undefined, 1_000],
    [500, undefined, 0],
    [301, '120', 0],
  ])('pauses as a response asks (%i, case %#)', (status, retryAfter, ms) => {
    const { queues } = queueAfter(status, retryAfter);
    const pauses = ['http://a.test/other-site', 'http://b.test'].map(
      (url) => queues.ofServers([url]).pausedMs,
    );
    expect(pauses).toEqual([ms, 0]);
  });

  it('resumes with one check, and keeps only patient requests until then', async () => {
    const { time, events, ask } = queueAfter(429, '10');
    for (const priority of ['bulk', 'soon', 'check'] as const) ask(priority, { priority, isPatient: true });
    ask('refresh', { priority: 'soon' });
    await time.runSettled(20_000);
    expect(events).toEqual(['refresh ORIGIN_BUSY', 'check 10000', 'soon 10100', 'bulk 10100']);
  });

  it('lets a request go when a client joins it, and ends the others at a cancellation or a shutdown', async () => {
    const { time, queues, queue, events, ask } = queueAfter(429, '10');
    const [unawaited, signal] = [new Cancellation(), new Cancellation()];
    ask('joined', { priority: 'bulk', isPatient: true, unawaited });
    ask('left', { priority: 'bulk', isPatient: true, signal });
    ask('last', { priority: 'bulk', isPatient: true });
    for (const one of [unawaited, signal]) one.abort(new PresageError('ORIGIN_TIMEOUT'));
    await time.runSettled(1_000);
    expect(queue.pausedMs).toBe(9_000);
    queues.close();
    await time.runSettled(1);
    expect(events).toEqual(['joined 0', 'left ORIGIN_TIMEOUT', 'last CANCELLED']);
  });
});
