import { expect, it } from 'vitest';
import { firstRequests, LOADS } from './first-requests.ts';

it.each(['ingested', 'signal'])(
  'has nine of ten files in place for their first request: %s',
  async (name) => {
    const { first, hits } = await firstRequests(LOADS[name]!());
    expect(hits / first).toBeGreaterThanOrEqual(0.9);
  },
  600_000,
);
