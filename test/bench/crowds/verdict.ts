import type { Crowd } from './crowd.ts';
import type { Failure, Played } from './play.ts';

// A PoP may refuse or cut a request only if it has waited too long, or if a resource is exhausted. These figures are those of
// the manual, so that a change of the product cannot excuse itself.

/** The least wait before each kind of refusal, ms. */
const WAITS: Readonly<Record<string, number>> = {
  '503 HTTP_OVERLOADED': 10_000,
  '429 HTTP_LIMITED': 30_000,
  '503 ORIGIN_BUSY': 60_000,
  '504 ORIGIN_TIMEOUT': 60_000,
};
/** Share of `memory.total` from which memory is exhausted. */
const EXHAUSTED_SHARE = 0.866;

export interface Verdict {
  /** Failures because of a long wait, and because of memory. */
  readonly waited: number;
  readonly exhausted: number;
  /** All other failures. */
  readonly faults: number;
  readonly exceedsMemory: boolean;
}

export function judge({ memoryMiB }: Crowd, { failures, peakMiB }: Played): Verdict {
  const hasWaited = ({ what, waitedMs }: Failure) => waitedMs >= (WAITS[what] ?? Number.POSITIVE_INFINITY);
  const lacksMemory = ({ what }: Failure) =>
    peakMiB >= EXHAUSTED_SHARE * memoryMiB && (what === 'cut' || what === '503 HTTP_OVERLOADED');
  const waited = failures.filter(hasWaited).length;
  const exhausted = failures.filter((failure) => !hasWaited(failure) && lacksMemory(failure)).length;
  return {
    waited,
    exhausted,
    faults: failures.length - waited - exhausted,
    exceedsMemory: peakMiB > memoryMiB,
  };
}

/** Lists the failures by kind, each with its count and its shortest wait. */
export const summarize = (failures: readonly Failure[]): string =>
  [...Map.groupBy(failures, ({ what }) => what)]
    .map(([what, alike]) => {
      const leastMs = alike.reduce(
        (least, { waitedMs }) => Math.min(least, waitedMs),
        Number.POSITIVE_INFINITY,
      );
      return `${alike.length} × ${what} from ${(leastMs / 1_000).toFixed(1)} s`;
    })
    .join(', ');
