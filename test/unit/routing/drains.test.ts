import { describe, expect, it } from 'vitest';
import type { PopId } from '../../../protocol/core/ids.ts';
import { signNotice } from '../../../protocol/purge/notices/notice.ts';
import { type Drain, DrainNotices, Drains } from '../../../protocol/routing/drains.ts';

const [a, b, c] = ['a', 'b', 'c'] as [PopId, PopId, PopId];

function cluster() {
  const world = { now: 1_000, members: [a, b, c] };
  const notices = new DrainNotices();
  const drains = new Drains(notices, { now: () => world.now, members: () => world.members });
  const issue = (issuer: PopId, pop: PopId, state: Drain['state'], fields: Partial<Drain> = {}) => {
    const body = { ...notices.next(pop, state, ++world.now), ...fields };
    const notice = signNotice({ issuer, seq: world.now, body }, notices, () => new Uint8Array(64));
    notices.checkLimits(notice, world.now);
    notices.apply(notice);
    return notice;
  };
  return { world, drains, issue };
}

describe('Drains', () => {
  it('ends a drain at its time, without reviving an earlier one', () => {
    const { world, drains, issue } = cluster();
    issue(b, a, 'drained');
    issue(a, a, 'drained', { until: 2_000 });
    expect(drains.of(a)?.issuer).toBe(a);
    world.now = 2_000;
    expect(drains.isAvoided(a)).toBe(false);
  });

  it('lets the later command win, whatever the clocks and the order of arrival', () => {
    const { issue } = cluster();
    const notices = [issue(b, a, 'drained', { version: 60_000 }), issue(a, a, 'serving')];
    for (const order of [notices, notices.toReversed()]) {
      const { drains } = cluster();
      for (const notice of order) drains.notices.apply(notice);
      expect(drains.isAvoided(a)).toBe(false);
    }
  });

  it('lets one PoP drain only a third of the cluster, and none after its revocation', () => {
    const { world, drains, issue } = cluster();
    issue(a, b, 'drained');
    expect([a, b, c].map((pop) => drains.mayDrain(a, pop))).toEqual([true, true, false]);
    issue(a, c, 'drained');
    expect([b, c].map((pop) => drains.isAvoided(pop))).toEqual([true, false]);
    world.members = [b, c];
    expect(drains.isAvoided(b)).toBe(false);
  });

  it('avoids a stopping PoP, but does not count it as drained', () => {
    const { drains, issue } = cluster();
    issue(a, a, 'stopping');
    expect([drains.isAvoided(a), drains.of(a)]).toEqual([true, undefined]);
  });

  it('refuses a shutdown in the name of another PoP, and a version that nothing could replace', () => {
    const { issue } = cluster();
    expect(() => issue(a, b, 'stopping')).toThrow(/itself/);
    expect(() => issue(a, b, 'drained', { version: Number.MAX_SAFE_INTEGER })).toThrow(/future/);
  });
});
