import { Exceptions } from '../../exceptions.ts';
import { judgeCost } from '../budgets/cost.ts';
import { judgeDownloads } from '../budgets/downloads.ts';
import { judgeWaiting } from '../budgets/waiting.ts';
import type { History } from '../history.ts';
import { judgeBytes } from './bytes.ts';
import { Evidence, type Finding, type Violation } from './evidence.ts';
import { judgeRefusals } from './refusals.ts';

/** Rest: when all clients have gone, no permit, slot, fill, waiter, buffer or connection is left. */
const judgeRest = ({ history }: Evidence): Finding[] =>
  history.leftovers.map(({ pop, what, count }) => ({
    what: `${what} is left`,
    detail: `${count} at PoP ${pop}`,
  }));

const ORACLES: Readonly<Record<Violation['oracle'], (evidence: Evidence) => Iterable<Finding>>> = {
  bytes: judgeBytes,
  cost: judgeCost,
  refusals: judgeRefusals,
  waiting: (evidence) => [...judgeWaiting(evidence), ...judgeDownloads(evidence)],
  rest: judgeRest,
};

/** Returns the first violation of each kind. */
export function judge(history: History, exceptions = new Exceptions()): Violation[] {
  const evidence = new Evidence(history, exceptions);
  const violations = new Map<string, Violation>();
  for (const oracle of Object.keys(ORACLES) as Violation['oracle'][])
    for (const finding of ORACLES[oracle](evidence))
      if (!violations.has(finding.what)) violations.set(finding.what, { ...finding, oracle });
  return [...violations.values()];
}
