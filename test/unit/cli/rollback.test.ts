import { expect, it } from 'vitest';
import { repeatedRollback } from '../../../node/cli/apply/base.ts';

/** Returns the revisions of a setting that had these values, the newest first. */
const historyOf = (...values: string[]) =>
  values
    .map((to, index) => ({
      version: index + 1,
      previous: index || null,
      differences: [{ where: 'site www', key: 'origin', from: values[index - 1] ?? null, to }],
    }))
    .reverse();

it('asks before a rollback only if that would undo a rollback', () => {
  expect(repeatedRollback(historyOf('first', 'good', 'bad'))).toBeUndefined();
  expect(repeatedRollback(historyOf('first', 'good', 'bad', 'good'))).toMatch(
    /presage rollback 1`.*Restore version 3\?/s,
  );
});
