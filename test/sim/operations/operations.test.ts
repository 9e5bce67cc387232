import { afterEach, expect, it, vi } from 'vitest';
import { ActiveCharter } from '../../../node/cluster/charter.ts';
import { Members } from '../../../node/cluster/members.ts';
import { Census } from '../../../node/p2p/network/census.ts';
import { reportOf } from './run.ts';
import { Operations } from './scenario.ts';

afterEach(() => void vi.restoreAllMocks());

it.each([1, 2])('a cluster outlives its machines: seed %i', async (seed) => {
  expect(reportOf({ seed }, await new Operations({ seed }).run())).toBe('');
});

it('a PoP that has diverged sets no timer for join requests, which it never sends', async () => {
  const seed = 2372;
  expect(reportOf({ seed }, await new Operations({ seed }).run())).toBe('');
});

/** What earlier releases did, the check that must notice it, and the first seed that is known to show it. */
const MUTATIONS: readonly (readonly [name: string, check: string, seed: number, mutate: () => unknown])[] = [
  [
    'a PoP obeys no charter without a decision',
    'control',
    1,
    () => vi.spyOn(ActiveCharter.prototype, 'release').mockReturnValue(),
  ],
  [
    'the agreement never restarts',
    'recovery',
    1,
    () => vi.spyOn(Members.prototype, 'consider').mockResolvedValue(),
  ],
  [
    'a purge does not wait for expired PoPs',
    'purge',
    6,
    () => {
      const { others } = Census.prototype;
      vi.spyOn(Census.prototype, 'others').mockImplementation(function (this: Census) {
        return others.call(this).filter((pop) => !this.hasExpired(pop));
      });
    },
  ],
];

it.each(MUTATIONS)('notices if %s', async (_name, check, first, mutate) => {
  mutate();
  const found: string[] = [];
  for (let seed = first; seed < first + 100 && !found.includes(check); seed += 1) {
    const { broken } = await new Operations({ seed }).run();
    found.push(broken?.message.split(':', 1)[0] ?? '');
  }
  expect(found).toContain(check);
});
