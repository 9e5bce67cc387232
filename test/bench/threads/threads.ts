import { measurePurges } from './purges.ts';
import { measureScaling, SCALING_CASES, type ScalingCase } from './scaling.ts';

const CASES = [...Object.keys(SCALING_CASES), 'purges'];

/** Measures the daemon with two HTTP threads. Needs Linux, two cores, and Debian's nghttp2-client. */
export async function run({ cases }: { cases: readonly string[] }) {
  const wanted = cases.length > 0 ? cases : CASES;
  if (!wanted.every((name) => CASES.includes(name))) throw new Error(`the cases are ${CASES.join(', ')}`);
  const names = wanted.filter((name): name is ScalingCase => name in SCALING_CASES);
  const scaling = names.length > 0 ? await measureScaling(names) : [];
  const purges = wanted.includes('purges') ? await measurePurges() : undefined;
  const [first] = scaling;
  if (first) {
    const { twoThreadsPerCpu, oneThreadPerCpu: peer, ratio, runs } = first;
    const unit = 'requests in one CPU second per thread';
    return { name: 'threads', unit, ours: 2 * twoThreadsPerCpu, peer, ratio, runs, scaling, purges };
  }
  const { checkedResponses: peer = 0, staleResponses = 0 } = purges ?? {};
  const ours = peer - staleResponses;
  return {
    name: 'threads',
    unit: 'current responses after purges',
    ours,
    peer,
    ratio: ours / peer,
    runs: [ours],
    purges,
  };
}
