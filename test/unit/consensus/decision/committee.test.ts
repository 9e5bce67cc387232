import { createHash } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { COMMITTEE_SIZE } from '../../../../protocol/cluster/charter/terms.ts';
import { quorumOf } from '../../../../protocol/consensus/agreement/quorum.ts';
import {
  COMMITTEES_FROM,
  Committees,
  ERA_HEIGHTS,
} from '../../../../protocol/consensus/decision/committees.ts';
import { committeesOf, nextCommitteesOf } from '../../../../protocol/consensus/decision/state.ts';
import { transition } from '../../../../protocol/consensus/decision/transition.ts';
import type { Key16, PopId } from '../../../../protocol/core/ids.ts';
import { hash32, rendezvousWeight } from '../../../../protocol/core/math/rendezvous.ts';
import { genesisStateOf, key16, trust } from '../../../property/consensus/decision/cluster.ts';

const roster = (size: number) =>
  Array.from({ length: size }, (_, i) => `pop-${String(i).padStart(3, '0')}` as PopId);
const seedOf = (name: string) => createHash('sha256').update(name).digest('hex');
const keys = Array.from({ length: 2000 }, (_, i) => key16(i));

describe('Committees', () => {
  it('apply from 60 PoPs on, unless they are disabled', () => {
    expect(new Committees(roster(COMMITTEES_FROM - 1), seedOf('a')).committee(keys[0]!)).toBeUndefined();
    expect(new Committees(roster(COMMITTEES_FROM), seedOf('a')).committee(keys[0]!)).toHaveLength(
      COMMITTEE_SIZE,
    );
    expect(new Committees(roster(100), seedOf('a'), 0).committee(keys[0]!)).toBeUndefined();
    expect(new Committees(roster(100), seedOf('a'), 0).maxFaulty).toBe(33);
  });

  it('derive their fault tolerance from their own size, not the roster’s', () => {
    expect(new Committees(roster(100), seedOf('a')).maxFaulty).toBe(quorumOf(13).maxFaulty);
    expect(new Committees(roster(100), seedOf('a'), 21).maxFaulty).toBe(6);
    expect(new Committees(roster(7), seedOf('a')).maxFaulty).toBe(2);
  });

  it('consist of distinct, evenly drawn members', () => {
    const committees = new Committees(roster(70), seedOf('even'));
    const counts = new Array<number>(70).fill(0);
    for (const key of keys) {
      const slots = committees.committee(key)!;
      expect(new Set(slots).size).toBe(COMMITTEE_SIZE);
      for (const slot of slots) counts[slot]! += 1;
    }
    const fair = (keys.length * COMMITTEE_SIZE) / 70;
    for (const count of counts) expect(Math.abs(count - fair)).toBeLessThan(fair * 0.2);
  });

  it('consist of the highest-ranked members by rendezvous hashing', () => {
    const pops = roster(64);
    const committees = new Committees(pops, seedOf('z'));
    const hashes = pops.map((pop) =>
      createHash('sha256').update(seedOf('z')).update(pop).digest().readUInt32BE(),
    );
    for (const key of keys.slice(0, 100)) {
      const weights = hashes.map((hash) => rendezvousWeight(hash32(key), hash));
      const ranked = [...pops.keys()].sort((a, b) => weights[b]! - weights[a]! || a - b);
      const members = committees.committee(key)!;
      expect(members).toEqual(ranked.slice(0, COMMITTEE_SIZE));
      for (const [slot, pop] of pops.entries()) {
        expect(committees.includes(key, pop)).toBe(members.includes(slot));
      }
      expect(committees.includes(key, 'stranger' as PopId)).toBe(false);
    }
  });

  it('keep their other members when a PoP leaves', () => {
    const all = roster(62);
    const before = new Committees(all, seedOf('x'));
    const left = all.filter((_, slot) => slot !== 7);
    const after = new Committees(left, seedOf('x'));
    const names = (slots: readonly number[], of: readonly PopId[]) => slots.map((slot) => of[slot]!);
    for (const key of keys.slice(0, 300)) {
      const old = names(before.committee(key)!, all);
      const now = names(after.committee(key)!, left);
      expect(now.slice(0, 12)).toEqual(old.filter((pop) => pop !== all[7]).slice(0, 12));
    }
  });

  it('change with the seed', () => {
    const a = new Committees(roster(60), seedOf('a'));
    const b = new Committees(roster(60), seedOf('b'));
    const same = keys.filter((key) => a.committee(key)!.join() === b.committee(key)!.join());
    expect(same.length).toBe(0);
  });

  it('become known a whole era in advance', () => {
    let state = genesisStateOf(60);
    const key: Key16 = keys[0]!;
    const drawn: string[] = [];
    const announced: string[] = [];
    for (let height = 1; height <= 3 * ERA_HEIGHTS + 1; height += 1) {
      drawn[height] = committeesOf(state).committee(key)!.join();
      announced[height] = nextCommitteesOf(state).committee(key)!.join();
      const included = state.members.map((_, slot) => ({ slot, proposal: undefined }));
      state = transition(state, seedOf(`chain ${height - 1}`), included, trust);
    }
    const changes = drawn.flatMap((now, height) => (height > 1 && now !== drawn[height - 1] ? [height] : []));
    expect(changes).toEqual([ERA_HEIGHTS + 2, 2 * ERA_HEIGHTS + 2]);
    for (const height of changes) {
      for (let before = height - ERA_HEIGHTS; before < height; before += 1) {
        expect(announced[before]).toBe(drawn[height]);
      }
    }
  });
});

describe('Probability of a compromised committee', () => {
  /** Probability that more than `maxFaulty` of k members are Byzantine, if each is with probability p. */
  const broken = (k: number, p: number): number => {
    const { maxFaulty: faulty } = quorumOf(k);
    let holds = 0;
    let term = (1 - p) ** k;
    for (let i = 0; i <= faulty; i += 1) {
      holds += term;
      term = (term * (k - i) * p) / ((i + 1) * (1 - p));
    }
    return 1 - holds;
  };

  it.each([
    [7, 0.1, 0.026],
    [13, 0.1, 0.0065],
    [21, 0.1, 0.0033],
  ])('for %i members and a Byzantine share of %f is %f', (k, p, expected) => {
    expect(Math.abs(broken(k, p) - expected)).toBeLessThan(expected * 0.03);
  });

  it('lies between 10 and 15 % if a fifth of the PoPs are Byzantine', () => {
    for (const k of [7, 13, 21]) {
      expect(broken(k, 0.2)).toBeGreaterThan(0.095);
      expect(broken(k, 0.2)).toBeLessThan(0.155);
    }
  });

  it('matches the rate among drawn committees', () => {
    const size = 100;
    const faulty = new Set(Array.from({ length: 10 }, (_, i) => i * 10));
    let bad = 0;
    let drawn = 0;
    for (let seed = 0; seed < 8; seed += 1) {
      const committees = new Committees(roster(size), seedOf(`draw ${seed}`), 7);
      for (const key of keys) {
        drawn += 1;
        if (committees.committee(key)!.filter((slot) => faulty.has(slot)).length > committees.maxFaulty)
          bad += 1;
      }
    }
    // Sampling without replacement is slightly safer than the binomial model.
    expect(bad / drawn).toBeGreaterThan(0.012);
    expect(bad / drawn).toBeLessThan(0.032);
  });
});
