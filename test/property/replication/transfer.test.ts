import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { PopId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { type ChunkCall, Transfer } from '../../../protocol/replication/transfer.ts';

const pop = (n: number) => `12D3KooW${'1'.repeat(43)}${n}` as PopId;

describe('Transfer', () => {
  it('fetches every chunk exactly once as long as one holder is correct', () => {
    fc.assert(
      fc.property(
        fc.nat(),
        fc.integer({ min: 1, max: 60 }),
        fc.integer({ min: 0, max: 3 }),
        (seed, chunks, faulty) => {
          const random = seededRandom(seed);
          const holders = Array.from({ length: faulty + 1 }, (_, n) => ({
            pop: pop(n + 1),
            roundTripMs: random.float() < 0.3 ? undefined : random.float() * 200,
          }));
          const honest = pop(faulty + 1);
          const transfer = new Transfer(
            Array.from({ length: chunks }, (_, n) => n),
            holders,
            Math.floor(random.float() * chunks),
          );
          const arrived: number[] = [];
          let flying: ChunkCall[] = [];
          let steps = 0;
          while (!transfer.done) {
            expect(transfer.exhausted).toBe(false);
            for (let call = transfer.next(); call; call = transfer.next()) flying.push(call);
            expect(flying.length).toBeGreaterThan(0);
            expect(flying.length).toBeLessThanOrEqual(16);
            const [call] = flying.splice(Math.floor(random.float() * flying.length), 1);
            if (call!.source === honest) {
              arrived.push(call!.index);
              transfer.arrived(call!.index);
            } else {
              const roll = random.float();
              const reason = roll < 0.2 ? 'useless' : roll < 0.6 ? 'absent' : 'refused';
              transfer.failed(call!.index, reason);
            }
            if (random.float() < 0.1) transfer.hurry();
            // Each faulty holder may report each chunk as absent once.
            expect(++steps).toBeLessThan(chunks * (1 + faulty) + 40);
          }
          flying = [];
          expect([...new Set(arrived)].sort((a, b) => a - b)).toEqual(
            Array.from({ length: chunks }, (_, n) => n),
          );
          expect(arrived).toHaveLength(chunks);
        },
      ),
      { numRuns: 200 },
    );
  });

  it('reports exhaustion when no usable holder is left', () => {
    const transfer = new Transfer([0], [{ pop: pop(1), roundTripMs: 5 }]);
    const call = transfer.next();
    transfer.failed(call!.index, 'useless');
    expect(transfer.next()).toBeUndefined();
    expect(transfer.exhausted).toBe(true);
  });

  it('completes without holders when no chunk is missing', () => {
    expect(new Transfer([], []).done).toBe(true);
  });
});
