import { expect, it } from 'vitest';
import { Lockout } from '../../../../protocol/admin/monitoring/lockout.ts';

it.each([
  ['403 after a move', { status: 403, movedAt: 5 }, true],
  ['404 for working URLs after a move', { status: 404, movedAt: 5, areKnown: true }, true],
  ['403 for working URLs and several networks', { status: 403, areKnown: true }, true],
  ['the 404 of scanners after a move', { status: 404, movedAt: 5 }, false],
  ['the 403 of scanners', { status: 403 }, false],
  ['the usual 403 of a bucket after a move', { status: 403, movedAt: 5, isUsual: true }, false],
])(
  'A lockout is told from %s',
  (_, given: { status: number; movedAt?: number; areKnown?: boolean; isUsual?: boolean }, fails) => {
    const lockout = new Lockout();
    if (given.isUsual) lockout.failed(given.status, 'a', undefined, 0);
    lockout.worked(1);
    for (const name of 'abc') lockout.failed(given.status, name, given.areKnown ? `/${name}` : undefined, 10);
    expect(lockout.failure(0, given.movedAt) !== undefined).toBe(fails);
    lockout.worked(11);
    expect(lockout.failure(0, given.movedAt)).toBeUndefined();
  },
);
