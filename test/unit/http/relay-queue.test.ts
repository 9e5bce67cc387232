import { EventEmitter } from 'node:events';
import { describe, expect, it } from 'vitest';
import { FetchQueue, QUEUED_MAX } from '../../../node/http/admission/fetch-queue.ts';
import type { HttpResponse } from '../../../node/http/messages/messages.ts';
import { RelayQueue } from '../../../node/http/threads/relay-queue.ts';
import type { Kind } from '../../../node/platform/gate.ts';
import { ampleMachine } from '../../support/memory.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';

function start() {
  const [clock, relay, entered] = [new StepClock(), { backlog: 0 }, [] as Kind[]];
  const fetches = new FetchQueue({ ...ampleMachine(), clock, metrics: new CountingMetrics() }, () => true);
  const queue = new RelayQueue({ ...ampleMachine(), clock }, relay, fetches, 1);
  const add = (kind: Kind) => {
    const response = new EventEmitter();
    const waiter = { network: 'a', kind, enter: () => entered.push(kind), expire: () => undefined };
    queue.add({ ...waiter, response: response as unknown as HttpResponse });
    return response;
  };
  return { clock, relay, fetches, entered, add };
}

describe('RelayQueue', () => {
  it('keeps all requests while the main thread has not read earlier ones, and forgets those that leave', async () => {
    const { clock, relay, entered, add } = start();
    relay.backlog = QUEUED_MAX;
    for (const kind of ['read', 'cached', 'write'] as const) add(kind);
    add('read').emit('close');
    await clock.advance(1_000);
    expect(entered).toEqual([]);
    relay.backlog = 0;
    await clock.advance(10);
    expect(entered).toEqual(['write', 'read', 'cached']);
  });

  it('lets 100 fetches a second through while other requests keep the queue of the main thread long', async () => {
    const { clock, fetches, entered, add } = start();
    fetches.length[0] = 10 * QUEUED_MAX;
    await clock.advance(1_000);
    for (let count = 0; count < 500; count += 1) add('read');
    add('cached');
    await clock.advance(990);
    expect([entered.indexOf('cached'), entered.length]).toEqual([1, 101]);
  });
});
