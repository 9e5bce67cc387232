import { expect, it } from 'vitest';
import { movable, pooled, recycle, retain } from '../../../node/platform/piece-pool.ts';

const SIZE = 100_000;

it('A buffer is used again only when all its parts and users are done', () => {
  const piece = pooled(SIZE);
  const [first, second] = [piece.subarray(0, 9), piece.subarray(9)];
  retain(first);
  for (const part of [first, second, first]) {
    expect(pooled(SIZE).buffer).not.toBe(piece.buffer);
    recycle(part);
  }
  expect(pooled(SIZE).buffer).toBe(piece.buffer);
});

it('A piece leaves its thread without a copy only if nothing else uses its buffer', () => {
  const piece = pooled(SIZE).fill(1);
  retain(piece);
  const copy = movable(piece);
  expect([copy.buffer === piece.buffer, copy.equals(piece)]).toEqual([false, true]);
  expect(movable(piece).buffer).toBe(piece.buffer);
  const foreign = Buffer.allocUnsafeSlow(SIZE);
  expect(movable(foreign).buffer).not.toBe(foreign.buffer);
});
