import { describe, expect, it } from 'vitest';
import { LastRequests } from '../../../protocol/placement/last-requests.ts';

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
