import { describe, expect, it } from 'vitest';
import { collectGarbage } from '../../../node/platform/garbage.ts';
import type { DecidedState } from '../../../protocol/consensus/decision/state.ts';
import { LONG, longIf } from '../../support/long.ts';
import type { SimulatedPop } from '../world/pop.ts';
import { BoundsChecker } from './checkers/bounds.ts';
import { FAULTS, type Fault } from './draw.ts';
import { Broken } from './facts.ts';
import { hunt, MUTATIONS } from './sabotage.ts';
import { Scenario } from './scenario.ts';

const again = (seed: number) => `npm run sim -- --seeds 1 --from ${seed} --verbose`;

/** Seeds that once exposed a bug with a given number of PoPs. */
const PINNED_SIZES = [
  [23100334, 2],
  [25000031, 3],
  [1269625, 2],
  [1798555923, 4],
] as const;

/** Number of seeds within which a mutation must be detected. Any change of the daemon gives a seed another history. */
const NOTICED_WITHIN = 20;
/** Number of seeds that are always tried, for the rate of detection. `sabotages.ts` tries more. */
const RATED_SEEDS = 4;

describe('Simulated cluster', () => {
  it.each(PINNED_SIZES)(
    'keeps all invariants for seed %i with %i PoPs, which once failed',
    async (seed, pops) => {
      expect(
        (await new Scenario({ seed, pops }).run()).broken,
        `${again(seed)} --pops ${pops}`,
      ).toBeUndefined();
    },
  );

  it('removes a revoked PoP even if the only PoP with the revocation list crashes before sending it', async () => {
    const faults = new Set<Fault>(['flapping', 'crash', 'slow-disk', 'revoke', 'jump']);
    const { broken } = await new Scenario({ seed: 26000159, pops: 3, faults }).run();
    expect(broken, `${again(26000159)} --pops 3 --faults ${[...faults].join()}`).toBeUndefined();
  });

  // In these histories, replicas with forged metadata would reach clients if it were not checked.
  it.each([6, 9])('serves no response that a Byzantine PoP has forged: seed %i', async (seed) => {
    const { broken } = await new Scenario({ seed, pops: 4, faults: new Set<Fault>(['liars']) }).run();
    expect(broken, `${again(seed)} --pops 4 --faults liars`).toBeUndefined();
  });

  // Otherwise, a run of thousands of seeds exhausts the memory. In this history, a pull never ends.
  it('leaves no timer or listener that keeps it in memory', async () => {
    const scenario = new WeakRef(new Scenario({ seed: 13 }));
    await scenario.deref()?.run();
    const isCollected = () => {
      collectGarbage();
      return scenario.deref() === undefined;
    };
    await expect.poll(isCollected).toBe(true);
  });

  it('produces the same history for the same seed', async () => {
    const [one, other] = [await new Scenario({ seed: 77 }).run(), await new Scenario({ seed: 77 }).run()];
    expect(other).toEqual(one);
  });

  for (const pops of [1, 2, 3, 4, 5, 7, 10])
    it(
      `decides, plans, mirrors and purges with ${pops} PoPs and no faults`,
      longIf(pops % 5 === 0),
      async () => {
        const { broken, heights, counts } = await new Scenario({
          seed: 5,
          pops,
          faults: new Set<Fault>(),
        }).run();
        expect(broken, again(5)).toBeUndefined();
        expect(heights).toBeGreaterThan(3);
        for (const what of ['served', 'acknowledged', 'mirrored', 'told'])
          expect(counts[what], what).toBeGreaterThan(0);
      },
    );

  it('decides with 30 PoPs under all faults combined', LONG, async () => {
    const { broken, heights } = await new Scenario({ seed: 3, pops: 30, faults: new Set(FAULTS) }).run();
    expect(broken, `${again(3)} --pops 30 --faults ${FAULTS.join()}`).toBeUndefined();
    expect(heights).toBeGreaterThan(1);
  });
});

describe('Cluster simulation', LONG, () => {
  it.each(MUTATIONS)('detects the mutation $name', async (mutation) => {
    let [caught, tried] = [0, 0];
    for (; tried < NOTICED_WITHIN && (caught === 0 || tried < RATED_SEEDS); tried += 1)
      caught += (await hunt(mutation, 1, mutation.seed + tried)).caught;
    process.stdout.write(`mutation "${mutation.name}": detected in ${caught} of ${tried} seeds\n`);
    expect(caught).toBeGreaterThan(0);
  });
});

describe('BoundsChecker', () => {
  it('detects a demand history that exceeds its budget', () => {
    const checker = new BoundsChecker(1_000);
    const applied = (bytes: number) =>
      checker.applied({ index: 0 } as SimulatedPop, {} as DecidedState, bytes);
    expect(() => applied(1_000)).not.toThrow();
    expect(() => applied(1_001)).toThrow(Broken);
  });
});
