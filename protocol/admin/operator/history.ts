import * as v from 'valibot';
import type { PopId } from '../../core/ids.ts';
import { popId, rows, text, uint } from '../../core/wire/schemas.ts';

// Each PoP records the charters that it has obeyed. The records are not signed, so commands compare those of all PoPs.
//
// The history also protects changes by hand. An operator blocks /leak.pdf, and CI then applies its file, which lacks the
// block. The PoPs know the last version that the key of CI has applied, and what others have changed since. The file
// would change the same rule, so it is refused, like a push that is no fast-forward.

/** Number of charters in a history, and of the differences that are recorded for each. */
export const HISTORY_MAX = 50;
export const DIFFERENCES_MAX = 100;
export const TEXT_MAX = 512;

const difference = v.object({
  where: text(TEXT_MAX),
  key: text(TEXT_MAX),
  from: v.nullable(text(TEXT_MAX)),
  to: v.nullable(text(TEXT_MAX)),
});
type Difference = v.InferOutput<typeof difference>;

export const revision = v.object({
  version: uint(),
  hash: text(64),
  /** The version with which `differences` compares it; null for the first one that the PoP has recorded. */
  previous: v.nullable(uint()),
  /** When it took effect at the PoP, Unix ms. */
  at: uint(8.64e15),
  signer: text(32),
  /** Null unless a charter key has signed it. */
  key: v.nullable(popId),
  differences: rows(difference, DIFFERENCES_MAX),
  /** Number of further differences. */
  omitted: uint(),
});
export type Revision = v.InferOutput<typeof revision>;

export const historyReport = v.object({
  /** The newest first. */
  revisions: rows(revision, HISTORY_MAX),
  /** The last version that the caller's charter key has applied, or found unchanged; otherwise 0. */
  applied: uint(),
});
export type HistoryReport = v.InferOutput<typeof historyReport>;

/** Returns each version as most PoPs have recorded it, and with their number. The newest comes first. */
export function mergeHistories(
  reports: readonly HistoryReport[],
): (Revision & { readonly witnesses: number })[] {
  const all = reports.flatMap(({ revisions }) => [
    ...new Map(revisions.map((one) => [one.version, one])).values(),
  ]);
  return [...Map.groupBy(all, ({ version }) => version).values()]
    .flatMap((records) => {
      const same = largestGroup(records, ({ hash }) => hash);
      // A PoP that has joined later does not know what came before.
      const informed = same.filter(({ previous }) => previous !== null).sort((a, b) => a.at - b.at);
      const [first = same[0]] = largestGroup(informed, (one) => JSON.stringify({ ...one, at: 0 }));
      return first ? [{ ...first, witnesses: same.length }] : [];
    })
    .sort((a, b) => b.version - a.version);
}

const largestGroup = <T>(all: readonly T[], keyOf: (one: T) => string): T[] =>
  [...Map.groupBy(all, keyOf).values()].sort((a, b) => b.length - a.length)[0] ?? [];

/**
 * Returns the changes of other signers that `pending` would undo, each with only those differences. One PoP can invent
 * such a change, which `--force` overrides, but it cannot hide one.
 */
export function revertedBy(
  pending: readonly Difference[],
  key: PopId,
  reports: readonly HistoryReport[],
): Revision[] {
  const [highest = 0, applied = highest] = reports.map((one) => one.applied).sort((a, b) => b - a);
  // Of a new key, nobody knows which version its file started from. It is stopped only if it restores an old value.
  const undoes = applied > 0 ? overlaps : restores;
  const reverted = new Map<number, Revision>();
  for (const one of reports.flatMap(({ revisions }) => revisions)) {
    if (one.key === key || one.previous === null || one.previous < applied) continue;
    const differences = one.differences.filter((theirs) => pending.some((ours) => undoes(ours, theirs)));
    const isUnknown = one.omitted > 0 && applied > 0 && pending.length > 0;
    if (differences.length > 0 || isUnknown) reverted.set(one.version, { ...one, differences });
  }
  return [...reverted.values()].sort((a, b) => b.version - a.version);
}

/** Whether `ours` changes the same key as `theirs`, or removes the table, rule or site that contains it. */
function overlaps(ours: Difference, theirs: Difference): boolean {
  if (ours.key === '') return `${theirs.where},`.startsWith(`${ours.where},`);
  return ours.where === theirs.where && `${theirs.key}.`.startsWith(`${ours.key}.`);
}

const restores = (ours: Difference, theirs: Difference): boolean =>
  ours.where === theirs.where && ours.key === theirs.key && ours.to === theirs.from;
