import { describe, expect, it } from 'vitest';
import {
  ReplicationQueue,
  type ReplicationQueueDeps,
} from '../../../actors/replication/replication-queue.ts';
import type { Key16, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { ReplicationRequest } from '../../../protocol/placement/replica-utility.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';

const BYTES_PER_SECOND = 2 ** 20;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;
const request = (n: number, value = n): ReplicationRequest => ({
  key16: key(n),
  kind: 'demand',
  size: 10,
  value,
});

function createQueue(deps: Partial<ReplicationQueueDeps> = {}) {
  const clock = new StepClock();
  const fetched: Key16[] = [];
  const copied: [Key16, boolean][] = [];
  const queue = new ReplicationQueue({
    clock,
    pipe: (work, handle) => void work.then(handle),
    metrics: new CountingMetrics(),
    events: { emit: () => undefined },
    bytesPerSecond: BYTES_PER_SECOND,
    isStored: () => false,
    nameOf: async () => ({ key: 'www/a' as ResourceKey, site: 'www' as SiteId }),
    fetch: async (key16, _name, source) => {
      fetched.push(key16);
      return { key16, source } as Replica;
    },
    finished: ({ key16 }, outcome) => void copied.push([key16, typeof outcome === 'object']),
    ...deps,
  });
  return { clock, queue, fetched, copied };
}

describe('CopyQueue', () => {
  it('begins with the most valuable replications', async () => {
    const { clock, queue, fetched } = createQueue();
    queue.add([3, 1, 5, 2, 4].map((n) => request(n)));
    await clock.advance(0);
    expect(fetched).toEqual([5, 4, 3, 2, 1].map(key));
  });

  it('retries at once when a request sequence brings a name that was unknown', async () => {
    const names = [undefined, { key: 'www/a' as ResourceKey, site: 'www' as SiteId }];
    const { clock, queue, copied } = createQueue({ nameOf: async () => names.shift() });
    for (const kind of ['demand', 'demand', 'trails'] as const) {
      queue.add([{ ...request(1), kind }]);
      await clock.advance(0);
    }
    expect(copied.map(([, isCopied]) => isCopied)).toEqual([false, false, true]);
  });

  it('runs few large replications concurrently, but many small ones', async () => {
    const atOnce = async (size: number) => {
      let count = 0;
      const { clock, queue } = createQueue({
        fetch: () => {
          count += 1;
          return new Promise(() => undefined);
        },
      });
      queue.add(Array.from({ length: 300 }, (_, n) => ({ ...request(n), size })));
      await clock.advance(0);
      return count;
    };
    expect([await atOnce(10 ** 6), await atOnce(10 ** 3)]).toEqual([8, 256]);
  });

  it.each([
    [Number.POSITIVE_INFINITY, 3],
    [BYTES_PER_SECOND / 2, 2],
  ])('stays within its bandwidth limit and a budget of %d', async (budget, copies) => {
    const { clock, queue, copied } = createQueue({
      fetch: async (_key16, _name, source, pace) => {
        await pace(BYTES_PER_SECOND);
        return { source } as Replica;
      },
    });
    queue.limitTo(budget);
    queue.add([1, 2, 3, 4].map((n) => request(n)));
    await clock.advance(2_100);
    expect(copied).toHaveLength(copies);
  });

  it('does not count a replication if a client has fetched the resource meanwhile', async () => {
    const { clock, queue, copied } = createQueue({ fetch: async () => ({ source: 'client' }) as Replica });
    queue.add([request(1)]);
    await clock.advance(0);
    expect(copied).toEqual([[key(1), false]]);
    expect(queue.resultOf(key(1))).toBe('left-to-client');
  });

  it('retries a failed replication after 30 seconds, and an uncacheable one after an hour', async () => {
    let tries = 0;
    const { clock, queue } = createQueue({
      fetch: async () => {
        tries += 1;
        if (tries === 1) throw new Error('the origin is down');
        return undefined;
      },
    });
    const triesAfter = async (ms: number) => {
      await clock.advance(ms);
      queue.add([request(1)]);
      await clock.advance(0);
      return tries;
    };
    expect([await triesAfter(0), await triesAfter(29_000), await triesAfter(2_000)]).toEqual([1, 1, 2]);
    expect([await triesAfter(3_500_000), await triesAfter(101_000)]).toEqual([2, 3]);
  });

  it('reports every request as finished, including dropped ones', async () => {
    const { clock, queue, copied } = createQueue({ nameOf: async () => undefined });
    queue.add(Array.from({ length: 10 }, (_, n) => request(n)));
    queue.clear();
    await clock.advance(0);
    expect(copied.map(([key16]) => key16).sort()).toEqual(Array.from({ length: 10 }, (_, n) => key(n)));
    expect(copied.some(([, isCopied]) => isCopied)).toBe(false);
  });
});
