import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { FairQueue } from '../../../node/platform/fair-queue.ts';

/** Makes one claim for each letter, which names its network. */
function claimed(queue: FairQueue, networks: string) {
  const granted: number[] = [];
  const claims = [...networks].map((network, at) => queue.claim(network, () => granted.push(at)));
  return { granted, claims };
}

describe('FairQueue', () => {
  it('leaves slots for other networks', () => {
    expect(claimed(new FairQueue(4), 'aaaabc').granted).toEqual([0, 1, 4, 5]);
  });

  it('serves every claim of one network, however many wait', () => {
    const { granted, claims } = claimed(new FairQueue(4), 'a'.repeat(10_000));
    for (const at of granted) claims[at]?.release();
    expect(granted).toHaveLength(10_000);
  });

  it('serves waiting networks in turn', () => {
    const { granted, claims } = claimed(new FairQueue(1), 'aaaabb');
    for (const at of granted) claims[at]?.release();
    expect(granted).toEqual([0, 1, 4, 2, 5, 3]);
  });

  it('lets a network hold a fixed share, but no more slots than there are', () => {
    const queue = new FairQueue(4);
    const granted: number[] = [];
    const claims = [...'aaaabb'].map((network, at) => queue.claim(network, () => granted.push(at), 3));
    expect([granted, queue.mostHeld]).toEqual([[0, 1, 2, 4], 3]);
    claims[4]?.release();
    claims[0]?.release();
    expect(granted).toEqual([0, 1, 2, 4, 5, 3]);
  });

  it('is empty after any history of claims', () => {
    const network = fc.constantFrom('a', 'b', 'c');
    const step = fc.tuple(fc.nat(30), fc.option(network, { freq: 2 }));
    fc.assert(
      fc.property(
        fc.array(network, { minLength: 20 }),
        fc.array(step, { minLength: 20 }),
        (networks, steps) => {
          const queue = new FairQueue(4);
          const { granted, claims } = claimed(queue, networks.join(''));
          for (const [at, other] of steps) {
            if (other) claims[at]?.share(other);
            else claims[at]?.release();
            expect(queue.active).toBeLessThanOrEqual(4);
          }
          for (const at of granted) claims[at]?.release();
          expect([queue.active, queue.waiting, new Set(granted).size]).toEqual([0, 0, granted.length]);
        },
      ),
    );
  });
});
