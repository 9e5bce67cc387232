import { distanceMs } from '../../../protocol/cluster/charter/charter.ts';
import { FULL_MESH } from '../../../protocol/cluster/membership/topology.ts';
import type { PopId, RegionId } from '../../../protocol/core/ids.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import type { Drain } from '../../../protocol/routing/drains.ts';
import { incompatibilityOf } from '../../p2p/network/incompatibility.ts';
import type { PopRow } from '../rpc/methods/overview.ts';
import { byName, popName } from '../rpc/results/names.ts';
import { isUnstable, type MonitoredPop, type SavedMember } from './members.ts';
import type { MonitorParts } from './parts.ts';

/** A PoP as this one sees it now. `report` is current, unless the PoP is lost. */
export interface MonitoredPopState
  extends SavedMember,
    Pick<PopRow, 'name' | 'region' | 'state' | 'certificateExpires' | 'fallback'> {
  readonly id: PopId;
  readonly drain: Pick<Drain, 'reason' | 'until'> | undefined;
  /** Whether its reports arrive through other PoPs, although it should be connected to this one. */
  readonly isIndirect: boolean;
  /** Whether it is connected, but its reports have stopped. */
  readonly isSilent?: boolean;
  /** Why its release cannot follow the cluster. */
  readonly incompatibility?: string | undefined;
}

type Needs = Pick<
  MonitorParts,
  'census' | 'clock' | 'drains' | 'identity' | 'nameOf' | 'network' | 'operator' | 'peers' | 'table'
>;

/** Returns all PoPs, sorted by name. */
export function popStates(
  parts: Needs,
  members: ReadonlyMap<PopId, MonitoredPop>,
  hasDnsClients: boolean,
): MonitoredPopState[] {
  const { census, clock, drains, identity, network, peers } = parts;
  const connected = new Set([peers.self, ...peers.connected()]);
  const isServing = (id: PopId) => members.get(id)?.isUp === true && !drains.of(id);
  const pops = [...members].map(
    ([id, { isUp, since, report, lastOutage, currentUntil, overdueAt }]): MonitoredPopState => {
      const certificate = network?.certificateOf(id) ?? census.certificateOf(id);
      const place = { id, name: popName(parts, id), region: certificate?.region ?? identity.region };
      const drain = drains.of(id)?.body;
      const state = drain ? 'drained' : isUp ? 'up' : 'lost';
      const isCurrent = clock.now() < currentUntil;
      const fallback = fallbackOf(parts, place, isServing);
      return {
        ...place,
        isUp,
        state,
        drain,
        lastOutage,
        since: drain?.since ?? since,
        report: isCurrent || state === 'lost' ? report : undefined,
        isIndirect: isCurrent && members.size <= FULL_MESH && !connected.has(id),
        isSilent: overdueAt !== undefined && clock.now() > overdueAt,
        incompatibility: incompatibilityOf(parts, id),
        certificateExpires: certificate?.expiry ?? null,
        fallback: fallback && { ...fallback, byDns: hasDnsClients },
      };
    },
  );
  return byName(pops);
}

/** Yields what this PoP sees of its links. A third PoP may reach both ends, and would know nothing of it. */
export function* linkProblems(parts: Needs, members: ReadonlyMap<PopId, MonitoredPop>): Iterable<Problem> {
  const { clock, drains, network, peers } = parts;
  const remedy = 'check both machines, and the firewall and the route between them';
  for (const [id, member] of members) {
    if (id === peers.self || drains.of(id)) continue;
    const name = popName(parts, id);
    const isExpected = members.size <= FULL_MESH && (!member.isUp || clock.now() < member.currentUntil);
    if (isExpected && !network?.isLinked(id))
      yield problem('PEER_UNREACHABLE', `${name} cannot be reached from there`, remedy, name);
    else if (isUnstable(member, clock.now()))
      yield problem('PEER_UNSTABLE', `contact with ${name} is lost again and again`, remedy, name);
  }
}

/** Returns the next PoP for the clients of a PoP's region, for the first site that has one. */
function fallbackOf(
  { operator, table }: Needs,
  { id, name, region }: { id: PopId; name: string; region: RegionId },
  isServing: (id: PopId) => boolean,
): PopRow['fallback'] {
  const charter = operator.charters.current();
  for (const site of charter.sites) {
    const next = table()
      .choose(region, { site: site.id })
      .find((other) => other.id !== id && isServing(other.id));
    if (!next) continue;
    const extraMs =
      table().distanceMs({ site: site.id, region }, next.id) - distanceMs(charter, region, name, region);
    return { name: next.name, extraMs: Math.max(0, extraMs) };
  }
  return null;
}
