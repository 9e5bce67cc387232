import type { ReplayOutcome } from './comparison.ts';
import { bestThresholds, type ThresholdOutcome } from './policies.ts';
import type { Trace } from './trace.ts';

const ruleOf = ({ requests, saved, copiedBytes, usedBytes }: ThresholdOutcome) => ({
  k: requests,
  pairs: saved,
  mirroredBytes: copiedBytes,
  unusedBytes: copiedBytes - usedBytes,
});

/** Fields of `simulate --json` that are kept only for programs written against an earlier release. */
export function retiredFields(trace: Trace, outcomes: readonly ReplayOutcome[]) {
  // They describe the first storage size.
  const { prefetchedBytes = 0, wastedBytes = 0 } = outcomes.find(({ policy }) => policy === 'presage') ?? {};
  const { plain, limited } = bestThresholds(trace, prefetchedBytes);
  return {
    // The best rules that replicate to every PoP after `k` requests, for the bytes that Presage replicated.
    hindsight: { plain: ruleOf(plain), limited: { ...ruleOf(limited), sizeLimit: limited.size } },
    // The bytes that Presage replicated. `openBytes` is 0, because a replica is unused until a client requests it.
    mirrors: { usedBytes: prefetchedBytes - wastedBytes, unusedBytes: wastedBytes, openBytes: 0 },
  };
}
