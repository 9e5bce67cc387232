import { expect, it } from 'vitest';
import { SHIPPED } from '../../../support/shipped.ts';
import { judge } from './oracle/judge.ts';
import type { Page, Person, Step } from './plot.ts';
import { simulate } from './simulation.ts';
import { storyOf } from './story.ts';

// An expiry, a refusal and an outage rarely meet one client in a drawn plot, so this one has them for each kind of client.

const HEADERS = { 'cache-control': 'max-age=1' };
const PAGE: Omit<Page, 'path'> = {
  logins: ['link'],
  guestStatus: 200,
  guestHeaders: HEADERS,
  memberHeaders: HEADERS,
  personal: [],
  etag: 'common',
  hasDate: true,
  isTerse: false,
  hasRanges: false,
  hasLength: true,
  bytes: 3_000,
  thinkMs: 0,
  pieceMs: 2,
  linksExpireAt: 5_000,
  rule: {},
};
/** The links differ in the names and places of their tokens. */
const CLIENTS: Person['has'][] = [
  [],
  ['cookie'],
  ['token'],
  ['token', 'cookie'],
  ['key'],
  ['app'],
  ...Array(7).fill(['link']),
];

it('brings back no refused page and no expired link in an outage', async () => {
  const steps = CLIENTS.flatMap((has, index): Step[] => {
    const page = { ...PAGE, path: `/app/p${index}x` };
    const client = { id: 2 + index, pop: 0, has };
    const visit = (at: number, person: Person): Step => ({
      type: 'visit',
      at,
      page,
      person,
      method: 'GET',
      headers: {},
    });
    return [
      visit(0, { id: 1, pop: 0, has: [] }),
      visit(300, client),
      { type: 'admit', at: 10_000, page, guestStatus: 403 },
      ...(has.includes('link') ? [] : [visit(12_000, client)]),
      { type: 'outage', at: 20_000, page, fault: 500, ms: 5_000 },
      visit(21_000, client),
    ];
  }).sort((a, b) => a.at - b.at);
  const pages = [...new Set(steps.map(({ page }) => page))];
  const recording = await simulate({
    seed: 1,
    pops: 1,
    site: { shield: 'off' },
    refusedPop: undefined,
    hasOcean: false,
    sizes: SHIPPED,
    pages,
    steps,
  });
  expect(judge(recording).map((violation) => storyOf(recording, violation))).toEqual([]);
  expect(recording.exchanges.filter(({ received }) => received?.status === 500)).toHaveLength(CLIENTS.length);
});
