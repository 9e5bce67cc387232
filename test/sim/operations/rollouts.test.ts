import { expect, it, onTestFinished } from 'vitest';
import { codeOf } from '../../../protocol/core/errors.ts';
import { longIf } from '../../support/long.ts';
import { SEED } from '../../support/seed.ts';
import { SeededDraws } from '../world/random.ts';
import { charterKey } from './apply.ts';
import { type Machine, versionIn } from './fleet.ts';
import { blocking, liesIn, startFleet } from './lies.ts';

const SEEDS = Array.from({ length: 30 }, (_, at) => SEED + at);
const ROUNDS = 3;

for (const seed of SEEDS)
  it(
    `two operators are told the truth despite crashes, partitions and a liar: seed ${seed}`,
    longIf(seed >= SEED + 2),
    async () => {
      const draws = new SeededDraws(seed);
      const [fleet, apply] = await startFleet(draws.apart(), 4);
      onTestFinished(() => void fleet.machines.map((machine) => fleet.destroy(machine)));
      const { survey: known } = await fleet.finish(apply.connect());
      const [liar, ...honest] = draws.shuffled(fleet.machines);
      /** The changes that each PoP has ever obeyed, and the highest version that it has acknowledged. */
      const obeyed = new Map(fleet.machines.map((machine) => [machine, new Set<string>()]));
      const promised = new Map<Machine, number>();
      const denied: string[] = [];
      const falsehoods: string[] = [];
      const follow = (machine: Machine) => {
        const { charters } = machine.pop.running!.operator;
        const note = () => void obeyed.get(machine)!.add(charters.current().sites[0]!.rules!.at(-1)!.name);
        note();
        charters.watch(note);
      };
      fleet.machines.forEach(follow);

      function operate(name: string, change: string): Promise<void> {
        const reached = fleet.machines.filter(() => draws.chance(0.7));
        const options = {
          signer: { ...charterKey(name), known },
          force: true,
          reaches: (one: Machine) => reached.includes(one),
        };
        const { result, kill } = apply.run(
          blocking([change]),
          draws.chance(0.5) ? draws.pick(honest) : undefined,
          options,
        );
        const judged = result.then(
          ({ outcome, acknowledged, version }) => {
            if (outcome === 'rolled-back') denied.push(change);
            for (const machine of honest) {
              if (outcome !== 'applied' && !acknowledged.includes(machine.pop.certificate.name)) continue;
              if (!obeyed.get(machine)!.has(change))
                falsehoods.push(`${change} is not at PoP ${machine.pop.index}`);
              promised.set(machine, Math.max(version!, promised.get(machine) ?? 0));
            }
          },
          (error: unknown) => {
            denied.push(change);
            if (['INTERNAL', 'ACTOR_FAILED'].includes(codeOf(error))) falsehoods.push(String(error));
          },
        );
        if (draws.chance(0.85)) return judged;
        return new Promise(
          (resolve) => void fleet.clock.after(draws.between(0, 3_000), () => resolve(kill())),
        );
      }

      for (let round = 0; round < ROUNDS; round += 1) {
        apply.liars.set(liar!, draws.pick(Object.values(liesIn(fleet))));
        // Faults strike between a PoP's work and its reply.
        const rate = draws.pick([0, 0.01, 0.03]);
        apply.onAnswer = (call) => {
          if (!draws.chance(call === 'commit' ? 10 * rate : rate)) return;
          if (draws.chance(0.5)) fleet.partition();
          else fleet.crash(draws.pick(honest));
        };
        let running = 2;
        for (const name of ['ann', 'bob']) {
          void operate(name, `${name}-${round}`).then(() => (running -= 1));
          await fleet.pass(draws.pick([1, 100, 3_000]));
        }
        expect(await fleet.pass(600_000, () => running === 0), 'both commands end').toBe(true);
        apply.onAnswer = () => undefined;
        for (const machine of honest.filter(({ pop }) => !pop.running)) {
          await apply.start(machine);
          follow(machine);
          expect(versionIn(machine), 'an acknowledgment survives a crash').toBeGreaterThanOrEqual(
            promised.get(machine) ?? 0,
          );
        }
        if (draws.chance(0.6)) fleet.network.links.partition(fleet.machines.map(() => 0));
        await fleet.pass(3_000);
      }

      fleet.network.links.partition(fleet.machines.map(() => 0));
      const hashes = () => new Set(honest.map(({ pop }) => pop.running!.operator.charters.terms().hash));
      expect(await fleet.pass(180_000, () => hashes().size === 1), 'all obey one charter').toBe(true);
      expect(falsehoods).toEqual([]);
      expect(denied.filter((change) => honest.some((one) => obeyed.get(one)!.has(change)))).toEqual([]);
      const last = await fleet.finish(apply.run(blocking(['last']), undefined, { force: true }).result);
      expect(last.outcome).toBe('applied');
      expect(last.version).toBeLessThanOrEqual(2 * ROUNDS + 2);
    },
  );
