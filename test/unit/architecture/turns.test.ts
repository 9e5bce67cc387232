import { existsSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { filesOutOfTurn, inTurn, SLOW_FILES } from '../../support/turns.ts';

describe('The tests that take turns in CI', () => {
  it('exist, and each runs in exactly one of twelve successive turns', () => {
    const turns = Array.from({ length: 12 }, (_, at) => String(100 + at));
    for (const file of SLOW_FILES) {
      expect(existsSync(file), file).toBe(true);
      expect(
        turns.filter((turn) => !filesOutOfTurn(turn).includes(file)),
        file,
      ).toHaveLength(1);
    }
  });

  it('include those of an incomplete last group', () => {
    expect(['0', '1', '2'].map((turn) => inTurn([1, 2, 3], 2, turn))).toEqual([[1, 2], [3], [1, 2]]);
  });

  it('all run by default, and a mistyped turn is refused', () => {
    expect(filesOutOfTurn('all')).toEqual([]);
    expect(() => filesOutOfTurn('al')).toThrow('TEST_TURN');
  });
});
