import {
  COPIES_PROTOCOL,
  type ReplicationReport,
  ROWS_MAX,
} from '../../../protocol/admin/monitoring/messages.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Placement } from './copies.ts';
import type { MonitorParts } from './parts.ts';
import type { MonitoredPopState } from './pops.ts';

/** Returns the state of resources at this PoP. */
export type Describe = (keys: Key16[]) => Promise<ReplicationReport[]>;
export type Placements = ReadonlyMap<Key16, readonly Placement[]>;

/** Asks all PoPs for the state of resources. A PoP that fails a call, or misses its deadline, is not asked again. */
export async function placementsOf(
  { peers, streams }: Pick<MonitorParts, 'peers' | 'streams'>,
  pops: readonly MonitoredPopState[],
  describe: Describe,
  keys: readonly Key16[],
  deadlineMs: number,
): Promise<Placements> {
  const connected = new Set(peers.connected());
  const ask = async ({ id }: MonitoredPopState): Promise<ReplicationReport[]> => {
    if (id === peers.self) return describe([...keys]);
    const reports: ReplicationReport[] = [];
    for (let at = 0; connected.has(id) && at < keys.length && at === reports.length; at += ROWS_MAX) {
      const call = streams.call(id, COPIES_PROTOCOL, keys.slice(at, at + ROWS_MAX), { deadlineMs });
      // The network counts failed calls, and the page shows them as "no reply".
      reports.push(...(await call.catch(() => [])));
    }
    return reports;
  };
  const replies = await Promise.all(pops.map(ask));
  return new Map(
    keys.map((key16, row) => [key16, pops.map((pop, index) => ({ pop, report: replies[index]?.[row] }))]),
  );
}
