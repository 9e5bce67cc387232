import { describe, expect, it } from 'vitest';
import { Coin } from '../../../../protocol/consensus/agreement/coin.ts';
import { quorumOf } from '../../../../protocol/consensus/agreement/quorum.ts';

describe('quorumOf', () => {
  it.each([
    [1, 0, 1],
    [2, 0, 2],
    [3, 0, 2],
    [4, 1, 3],
    [5, 1, 4],
    [6, 1, 4],
    [7, 2, 5],
    [10, 3, 7],
    [30, 9, 20],
    [100, 33, 67],
    [300, 99, 200],
  ])('lets %i PoPs tolerate %i Byzantine ones with a quorum of %i', (size, maxFaulty, quorum) => {
    expect(quorumOf(size)).toMatchObject({ size, maxFaulty, quorum });
  });

  it('makes two quorums share an honest PoP, and leaves enough honest ones to decide, at every size', () => {
    for (let size = 1; size <= 512; size += 1) {
      const { maxFaulty, quorum } = quorumOf(size);
      expect(2 * quorum - size).toBeGreaterThan(maxFaulty);
      expect(quorum).toBeGreaterThan(2 * maxFaulty);
      expect(size - maxFaulty).toBeGreaterThanOrEqual(quorum);
    }
  });
});

describe('Coin', () => {
  const chain = new Uint8Array(32).fill(7);

  it('returns the likely value in round 0 and its opposite in round 1', () => {
    const coin = new Coin(chain, 5, [true, false]);
    expect([coin.toss(0, 0), coin.toss(1, 0), coin.toss(0, 1), coin.toss(1, 1)]).toEqual([1, 0, 0, 1]);
  });

  it('depends only on chain, height, round and slot from round 2 on', () => {
    const one = new Coin(chain, 5, [true]);
    const other = new Coin(chain, 5, [false]);
    const later = new Coin(chain, 6, [true]);
    const tosses = (coin: Coin) =>
      Array.from({ length: 600 }, (_, at) => coin.toss(2 + (at % 3), at)).join('');
    expect(tosses(one)).toBe(tosses(other));
    expect(tosses(one)).not.toBe(tosses(later));
    const ones = tosses(one).replaceAll('0', '').length;
    expect(ones).toBeGreaterThan(220);
    expect(ones).toBeLessThan(380);
  });
});
