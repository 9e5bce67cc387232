import { PARTLY, type ReplicationReport } from '../../../protocol/admin/monitoring/messages.ts';
import { counted, span } from '../../platform/terminal.ts';
import { listed } from '../../platform/wording.ts';
import type { Copy } from '../rpc/methods/spread.ts';
import { isExpired } from '../rpc/results/placements.ts';
import type { MonitoredPopState } from './pops.ts';

/** One resource at one PoP. `report` is undefined if the PoP has not replied. */
export interface Placement {
  readonly pop: Pick<MonitoredPopState, 'name' | 'region' | 'state' | 'since'>;
  readonly report: ReplicationReport | undefined;
}

const BEST_FIRST: readonly Copy['state'][] = ['ahead', 'held', 'pulling', 'missing', 'unneeded', 'unknown'];

const unknown = (label: string): Copy => ({ state: 'unknown', label, copiedAt: null, usedAt: null });

/** Returns how long before its first request a replica arrived, ms. */
const leadOf = (report: ReplicationReport | undefined): number | undefined =>
  report?.state === 'ahead' && report.copied && report.used
    ? Math.max(0, report.used.at - report.copied.at)
    : undefined;

export function copyAt({ pop, report }: Placement): Copy {
  if (!report) return unknown(pop.state === 'lost' ? 'PoP lost' : 'no reply');
  const { state, detail, copied, used } = report;
  const leadMs = leadOf(report);
  const ahead = leadMs === undefined ? 'ready' : `${span(leadMs)} ahead`;
  const label = state === 'ahead' ? ahead : state === 'held' ? detail || 'stored' : detail;
  return { state, label, copiedAt: copied?.at ?? null, usedAt: used?.at ?? null };
}

/** Returns the best state among the PoPs of a region. */
export const copyIn = (region: string, placements: readonly Placement[]): Copy =>
  placements
    .filter(({ pop }) => pop.region === region)
    .map(copyAt)
    .sort((a, b) => BEST_FIRST.indexOf(a.state) - BEST_FIRST.indexOf(b.state))[0] ?? unknown('no PoP');

/** Returns the most notable fact about the replicas of a resource, in a sentence. */
export function answerOf(name: string, placements: readonly Placement[]): string {
  const having = (state: Copy['state']) => placements.filter(({ report }) => report?.state === state);
  const namesOf = (list: readonly Placement[]) => listed(list.map(({ pop }) => pop.name));
  const [missing, ahead, held, pulling] = [
    having('missing'),
    having('ahead'),
    having('held'),
    having('pulling'),
  ];
  if (missing.length > 0) return `${name} is missing at ${namesOf(missing)}: ${missing[0]?.report?.detail}.`;
  const [best] = ahead.toSorted((a, b) => (leadOf(b.report) ?? 0) - (leadOf(a.report) ?? 0));
  const leadMs = leadOf(best?.report);
  // After a purge, the file has had requests before. Only the replica is certain to have had none.
  if (leadMs)
    return `A replica of ${name} was at ${best?.pop.name} ${span(leadMs)} before a client needed it.`;
  if (best) return `A replica of ${name} is ready at ${namesOf(ahead)}, before a client needs it.`;
  if (pulling.length > 0) return `${name} is being replicated to ${namesOf(pulling)}.`;
  if (held.length === 0) return `No PoP reports a replica of ${name}.`;
  if (held.every(isExpired)) return `${name} is stored at ${namesOf(held)}, but has expired.`;
  const partly = held.filter(({ report }) => report?.detail.endsWith(PARTLY));
  const parts = listed(
    partly.map(({ pop, report }) => `${pop.name} has ${report?.detail.slice(0, -PARTLY.length)}`),
  );
  if (partly.length === held.length) return `Only a part of ${name} is stored: ${parts}.`;
  const whole = `${name} is stored at ${held.length - partly.length} of ${counted(placements.length, 'PoP')}.`;
  return partly.length > 0 ? `${whole} ${parts}.` : whole;
}
