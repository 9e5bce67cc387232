import { existsSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { filesOutOfTurn, TURNS } from '../../support/turns.ts';

describe('The test files that take turns in CI', () => {
  it('exist, and each runs in exactly one of successive turns', () => {
    for (const file of TURNS.flat()) {
      expect(existsSync(file), file).toBe(true);
      expect(
        TURNS.filter((_, at) => !filesOutOfTurn(String(100 + at)).includes(file)),
        file,
      ).toHaveLength(1);
    }
  });

  it('all run by default, and a mistyped turn is refused', () => {
    expect(filesOutOfTurn()).toEqual([]);
    expect(() => filesOutOfTurn('al')).toThrow('TEST_TURN');
  });
});
