import { describe, expect, it } from 'vitest';
import { DecisionLog } from '../../../../node/cli/demo/cluster/decision-log.ts';

const hash = (n: number) => n.toString(16).padStart(64, '0');
const decision = (height: number, plan: string | null = hash(3 * height), state = hash(2 * height)) => ({
  height,
  hash: hash(height),
  stateHash: state,
  planHash: plan,
});

describe('DecisionLog', () => {
  it('counts the heights and plans that at least two PoPs reported', () => {
    const log = new DecisionLog();
    for (const height of [1, 2, 3]) log.add('a', decision(height));
    log.add('b', decision(2));
    // A skipped plan does not count as a difference.
    log.add('b', decision(3, null));
    expect(log.compare()).toEqual({ heights: 3, sharedHeights: 2, sharedPlans: 1, differing: [] });
  });

  it('lists the height, part and hashes of each difference', () => {
    const log = new DecisionLog();
    log.add('a', decision(5));
    log.add('b', decision(5, hash(9), hash(8)));
    expect(log.compare().differing).toEqual([
      { height: 5, part: 'state', told: { a: [hash(10)], b: [hash(8)] } },
      { height: 5, part: 'plan', told: { a: [hash(15)], b: [hash(9)] } },
    ]);
  });

  it('detects a PoP that reports a different hash after a restart', () => {
    const log = new DecisionLog();
    log.add('a', decision(5));
    log.add('a', decision(5));
    expect(log.compare().differing).toEqual([]);
    log.add('a', decision(5, null, hash(8)));
    expect(log.compare().differing).toEqual([{ height: 5, part: 'state', told: { a: [hash(10), hash(8)] } }]);
  });
});
