import { describe, expect, it } from 'vitest';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { DemandWindow } from '../../../protocol/demand/window.ts';
import { LastRequests } from '../../../protocol/placement/last-requests.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';

describe('LastRequests', () => {
  it.each([
    ['one request', [99], false],
    ['two requests in two periods', [81, 99], true],
    ['one request every third period', [9, 39, 69, 99], false],
    ['a pause after many requests', [61, 62, 63, 64], true],
    ['late reports of old requests', [95, 99, 1, 2, 3, 4], true],
  ])('evaluates %s', (_, times, expected) => {
    const requests = new LastRequests(1);
    for (const time of times) requests.add(0, time, 1);
    expect(requests.recursWithin(0, 10, 100)).toBe(expected);
  });

  it('expects no request four periods after a crowd, and none for other resources', () => {
    const requests = new LastRequests(2);
    requests.add(0, 100, 1_000);
    expect([140, 141].map((now) => requests.recursWithin(0, 10, now))).toEqual([true, false]);
    expect(requests.recursWithin(1, 10, 100)).toBe(false);
  });
});

it.each([
  [1, 5, false],
  [1, 60, true],
  [12, 5, true],
])(
  'After %i requests in 30 s at each of two other PoPs, one is expected within %i s: %s',
  (count, periodS, expected) => {
    const stored = { budgetBytes: 1e6, has: () => true, random: () => undefined };
    const capacities = {
      storageBudgetMiB: 1,
      storageFreeMiB: 1,
      fillKiBps: 1,
      load: 0,
      state: 'up',
    } as const;
    const utility = new ReplicaUtility('here' as PopId, stored, { holders: () => [] }, 100);
    const file = {
      key16: '1'.repeat(32) as Key16,
      site: 'www' as SiteId,
      bytes: 1,
      size: 1,
      shareable: true,
    };
    const at = Date.UTC(2026, 0, 5);
    for (const pop of ['a', 'b']) {
      const window = new DemandWindow(pop as PopId, at, 1);
      window.observe({ ...file, region: 'eu' as RegionId, clientPrefix: 1, at, count });
      utility.fold(window.close(at + 30_000, capacities), 3);
    }
    expect(utility.isExpectedWithin(file.key16, 1_000 * periodS, at + 31_000)).toBe(expected);
  },
);

it.each([
  { name: 'hits with credentials', shareable: false, askedOrigin: false, expected: true },
  { name: 'misses that were stored', shareable: true, askedOrigin: true, expected: true },
  { name: 'personal responses', shareable: false, askedOrigin: true, expected: false },
])('$name are demand for a refresh: $expected', ({ shareable, askedOrigin, expected }) => {
  const stored = { budgetBytes: 1e6, has: () => true, random: () => undefined };
  const utility = new ReplicaUtility('here' as PopId, stored, { holders: () => [] }, 100);
  const file = { key16: '1'.repeat(32) as Key16, site: 'www' as SiteId, bytes: 1, size: 1 };
  const at = Date.UTC(2026, 0, 5);
  utility.request([
    { ...file, region: 'eu' as RegionId, clientPrefix: 1, at, count: 3, shareable, askedOrigin },
  ]);
  expect(utility.isExpectedWithin(file.key16, 10_000, at + 1_000)).toBe(expected);
});
