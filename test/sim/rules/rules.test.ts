import { describe, expect, it } from 'vitest';
import { reportOf } from './run.ts';
import { type Outcome, runScenario } from './scenario.ts';

/** Together, these use all of `FEATURES`. `npm run test:release` adds fresh seeds. */
const USUAL_SEEDS = [4, 6, 8, 3];
const FAILED_ONCE = [
  // A peer holds the slice of a small read, but `verify = "origin"` forbids taking it.
  1798663811,
  // The rules change while a client revalidates its own variant.
  894277321,
  // A plan names the head of a huge file, whose first slice no client reads.
  110096,
  // A peer delivers before the origin, whose late response meets a purge, or lacks the head of its file.
  200009, 230249,
  // A child that holds a stale response gets one without a lifetime from its parent.
  230207,
  // The same bytes replace a large response while a client revalidates it.
  270322,
  // A parent that knows a URL to have no lifetime discards the response to a child's request without cookies.
  271141,
  // A child states the client's address under a new charter, which its parent has yet to take.
  280804,
  // A client with an unknown header reads a slice of the guests from a parent, which revalidates its head.
  283032,
  // The private page of one session teaches a PoP nothing about a session with an unknown header.
  284219,
];
const SEEDS = [...USUAL_SEEDS, ...FAILED_ONCE];
const FEATURES = [
  'shielded requests',
  'shielded personal responses',
  'checks of indexes',
  'small ranges',
  'requests in an outage',
  'requests without their cookies',
  'copies (published)',
];

const totalOf = (name: string, outcomes: readonly Outcome[]): number =>
  outcomes.reduce((sum, { counts }) => sum + (counts[name] ?? 0), 0);

describe('The five rules', () => {
  const ofSeeds: Outcome[] = [];

  it.each(SEEDS)('hold for seed %i', async (seed) => {
    const outcome = await runScenario({ seed, basic: true });
    ofSeeds.push(outcome);
    expect(reportOf({ seed, basic: true }, outcome)).toBe('');
  });

  it.each([
    ['that its PoP does not know to be stored', 5_100_435],
    ['whose audit is under way', 5_100_481],
  ])('hold if a member writes a page %s', async (_, seed) => {
    expect(reportOf({ seed }, await runScenario({ seed }))).toBe('');
  });

  // A cluster that never used these features would keep the rules, too.
  it.each(FEATURES)('have met %s in these seeds', (name) => {
    expect(totalOf(name, ofSeeds)).toBeGreaterThan(10);
  });

  it('hold under rules that change, and that share responses', async () => {
    const options = Array.from({ length: 6 }, (_, at) => ({
      seed: 101 + at,
      kinds: ['ruled'],
      basic: true,
    }));
    const outcomes: Outcome[] = [];
    for (const one of options) outcomes.push(await runScenario(one));
    expect(outcomes.map((outcome, at) => reportOf(options[at]!, outcome)).join('')).toBe('');
    expect(totalOf('changes of rules', outcomes)).toBeGreaterThan(options.length);
    expect(totalOf('hits by a rule', outcomes)).toBeGreaterThan(6 * options.length);
  });

  it('are judged on the same history for the same seed', async () => {
    expect(await runScenario({ seed: 3, basic: true })).toEqual(
      ofSeeds[SEEDS.indexOf(3)] ?? (await runScenario({ seed: 3, basic: true })),
    );
  });
});
