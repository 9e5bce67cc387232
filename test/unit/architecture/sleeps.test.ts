import { globSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';

/** Ways to wait for a fixed time. A timer that is kept in a variable is a deadline or a clock, and is cancelled. */
const SLEEP = /(?<!\.|\btimer = )\bsetTimeout\b|\bwaitForTimeout\(|\bscheduler\.wait\(|\bAtomics\.wait\(/;

describe('A fixed sleep', () => {
  it.each([
    ['await new Promise((done) => setTimeout(done, 50));', true],
    ["import { setTimeout as sleep } from 'node:timers/promises';", true],
    ['await page.waitForTimeout(50);', true],
    ['const timer = setTimeout(giveUp, 5_000);', false],
    ['socket.setTimeout(5_000);', false],
  ])('is in %s: %s', (line, isSleep) => {
    expect(SLEEP.test(line)).toBe(isSleep);
  });

  it('is in no test, unless it gives its reason to `elapse`', () => {
    const found = globSync('test/{integration,system}/**/*.ts').flatMap((file) =>
      readFileSync(file, 'utf8')
        .split('\n')
        .flatMap((line, at) => (SLEEP.test(line) ? [`${file}:${at + 1}`] : [])),
    );
    expect(found).toEqual([]);
  });
});
