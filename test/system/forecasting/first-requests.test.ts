import { expect, it } from 'vitest';
import { firstRequests, LOADS } from '../../bench/first-requests.ts';
import { IS_LONG } from '../../support/programs.ts';

it.runIf(IS_LONG).each(['ingested', 'signal'])(
  'has nine of ten files in place for their first request: %s',
  async (name) => {
    const { first, hits } = await firstRequests(await LOADS[name]!(), true);
    expect(hits / first).toBeGreaterThanOrEqual(0.9);
  },
  600_000,
);
