import type { ReplayOutcome } from './comparison.ts';
import { bestThresholds, type ThresholdOutcome } from './policies.ts';
import type { Trace } from './trace.ts';

interface Rule {
  readonly k: number;
  readonly pairs: number;
  readonly mirroredBytes: number;
  readonly unusedBytes: number;
}

/** Fields of `simulate --json` that are kept only for programs written against an earlier release. */
export interface RetiredFields {
  /** The best rules that replicate to every PoP after `k` requests, for the bytes that Presage replicated. */
  readonly hindsight: { readonly plain: Rule; readonly limited: Rule & { readonly sizeLimit: number } };
  /** The bytes that Presage replicated. `openBytes` is 0, because a replica is unused until a client requests it. */
  readonly mirrors: { readonly usedBytes: number; readonly unusedBytes: number; readonly openBytes: number };
}

const ruleOf = ({ requests, saved, copiedBytes, usedBytes }: ThresholdOutcome): Rule => ({
  k: requests,
  pairs: saved,
  mirroredBytes: copiedBytes,
  unusedBytes: copiedBytes - usedBytes,
});

/** Computes the fields for the first storage size. */
export function retiredFields(trace: Trace, outcomes: readonly ReplayOutcome[]): RetiredFields {
  const { prefetchedBytes = 0, wastedBytes = 0 } = outcomes.find(({ policy }) => policy === 'presage') ?? {};
  const { plain, limited } = bestThresholds(trace, prefetchedBytes);
  return {
    hindsight: { plain: ruleOf(plain), limited: { ...ruleOf(limited), sizeLimit: limited.size } },
    mirrors: { usedBytes: prefetchedBytes - wastedBytes, unusedBytes: wastedBytes, openBytes: 0 },
  };
}
