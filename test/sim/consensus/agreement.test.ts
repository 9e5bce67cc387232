import { describe, expect, it } from 'vitest';
import { ATTACKS, attacksOn } from './attack.ts';
import { MUTATIONS, prepare } from './defects.ts';
import { Scenario, type ScenarioOptions } from './scenario.ts';

const again = (seed: number) => `npm run sim -- --world agreement --seeds 1 --from ${seed}`;

/** Seeds that once exposed a bug, in the protocol or in its checks. */
const PINNED: readonly ScenarioOptions[] = [
  { seed: 6 },
  { seed: 161 },
  { seed: 169 },
  { seed: 216 },
  { seed: 5, pops: 7, attack: 'relapse' },
  { seed: 17, pops: 7, attack: 'belated' },
];

describe('Agreement under faults', () => {
  it('keeps all invariants for 40 seeds', () => {
    for (let seed = 1; seed <= 40; seed += 1) {
      const { broken } = new Scenario({ seed }).run();
      expect(broken, again(seed)).toBeUndefined();
    }
  });

  it.each(PINNED)('keeps all invariants for a seed that once failed: %o', (options) => {
    expect(new Scenario(options).run().broken).toBeUndefined();
  });

  it('produces the same history for the same seed', () => {
    expect(new Scenario({ seed: 77 }).run()).toEqual(new Scenario({ seed: 77 }).run());
  });

  it.each([1, 2, 3, 10])('decides with %i PoPs', (pops) => {
    const { broken, heights } = new Scenario({ seed: 7, pops }).run();
    expect(broken).toBeUndefined();
    expect(heights).toBeGreaterThan(1);
  });
});

describe('Agreement in a large cluster', () => {
  it('decides with compact ECHOs despite three Byzantine PoPs', () => {
    const { broken, liars } = new Scenario({ seed: 1, pops: 66, calm: { liars: 3 } }).run();
    expect(broken).toBeUndefined();
    expect(liars).toBe(3);
  });
});

describe('Agreement under attack', () => {
  it.each(ATTACKS)('keeps all invariants under the attack %s', (attack) => {
    const sizes = [2, 3, 4, 5, 7, 10].filter((pops) => attacksOn(pops).includes(attack));
    for (let seed = 1; seed <= 6; seed += 1) {
      const pops = sizes[seed % sizes.length]!;
      expect(new Scenario({ seed, pops, attack }).run(), `seed ${seed}`).toMatchObject({ broken: undefined });
    }
  });
});

describe('Agreement simulation', () => {
  it.each(MUTATIONS)('detects the mutation $name', async (mutation) => {
    const play = await prepare(mutation);
    const seeds = Array.from({ length: 20 }, (_, index) => index + 1);
    expect(seeds.some((seed) => play(seed) !== undefined)).toBe(true);
  });
});
