import * as v from 'valibot';
import type { ForecasterStatus } from '../../../../actors/forecasts/forecaster.ts';
import type { NoticesStatus } from '../../../../actors/invalidation/notices.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import { CHARTER_FEATURES } from '../../../../protocol/cluster/charter/features.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Transfers } from '../../../../protocol/core/ports/transfers.ts';
import { PEER_SERVICES } from '../../../../protocol/replication/breakers.ts';
import type { Identity } from '../../../cluster/identity.ts';
import type { Census } from '../../../p2p/network/census.ts';
import { type IncompatibilityNeeds, incompatibilityOf } from '../../../p2p/network/incompatibility.ts';
import type { Network } from '../../../p2p/network/network.ts';
import type { Puller } from '../../../p2p/replication/puller.ts';
import { bytes, decimal, instant as formatInstant, percent, table } from '../../../platform/terminal.ts';
import { VERSION } from '../../../platform/version.ts';
import { type DrainNeeds, drainLines, drainState, drainStateOf } from '../results/drain-state.ts';
import { boolean, choice, count, instant, list, nullable, number, text } from '../results/fields.ts';
import { popName } from '../results/names.ts';
import { forecasterStatus } from './actor-queries.ts';
import { ASK_MS, method } from './method.ts';

const peer = v.object({
  pop: text('Peer id'),
  name: text('Name in its certificate'),
  region: text('Region in its certificate'),
  state: choice(['self', 'connected', 'lost', 'revoked'], 'Connection to it'),
  expired: boolean('Whether its certificate has expired, so that other PoPs refuse it'),
  cloned: boolean('Whether several machines run with its key'),
  version: nullable(text('Version of Presage that it runs')),
  incompatibility: nullable(text('Why its release cannot follow the cluster; DNS then leaves it out')),
  charterFeatures: nullable(list(v.string(), 'Features of the charter that it can read; null if unknown')),
  addresses: list(v.string(), 'Known addresses'),
  roundTripMs: nullable(number('Round-trip time, ms')),
  since: nullable(instant('When it connected or was lost')),
  certificateExpires: nullable(instant('When its certificate expires')),
  load: nullable(number('Share of its capacity in use, 0 … 1')),
  storageFreeBytes: nullable(count('Free storage, bytes')),
  bandwidthFree: nullable(count('Free bandwidth, bytes per second')),
  lastSummaryAt: nullable(instant('End of the last window that it reported, demand time')),
  purgesInStep: nullable(boolean('Whether it has the same purges as this PoP')),
  transferProblem: nullable(text('Error code of the last transfer, if its transfer port could not be used')),
  skipped: list(
    v.picklist(PEER_SERVICES),
    'Services for which this PoP skips it now, because it keeps failing',
  ),
  drain: drainState,
  member: boolean('Whether it is in the decided roster'),
  weight: nullable(number('Weight of its forecasts, 0 … 1, from their accuracy')),
  missed: nullable(count('Latest consecutive heights that were decided without its vote')),
});

interface Needs extends DrainNeeds, IncompatibilityNeeds {
  readonly actors: Pick<Actors, 'forecaster' | 'notices'>;
  readonly census: Census;
  readonly identity: Identity;
  readonly monitor: { since(pop: PopId): number | undefined };
  readonly network: Network | undefined;
  readonly puller: Pick<Puller, 'watchdog'>;
  readonly transfers: Transfers;
}

export const peers = method({
  summary: 'List the PoPs that this PoP knows',
  rights: 'read',
  params: v.strictObject({}),
  result: v.object({ peers: list(peer, 'This PoP, then the others by name') }),
  command: { section: 'monitoring' },

  async run(_params, daemon: Needs) {
    const { actors, census, identity, network } = daemon;
    const [forecaster, notices] = await Promise.all([
      forecasterStatus(actors),
      actors.notices.ask<NoticesStatus>((reply) => ({ type: 'status', reply }), ASK_MS),
    ]);
    const clones = census.clones();
    const row = (pop: PopId): v.InferOutput<typeof peer> => ({
      ...(pop === identity.self ? ownRow(daemon) : peerRow(daemon, pop, notices)),
      ...summaryRow(forecaster, pop),
      ...memberRow(forecaster, pop),
      certificateExpires: network?.lastCertificateOf(pop)?.expiry ?? null,
      expired: census.hasExpired(pop),
      cloned: clones.includes(pop),
      skipped: daemon.puller.watchdog.skipped(pop),
      drain: drainStateOf(daemon, pop),
    });
    const others = census
      .others()
      .map(row)
      .sort((a, b) => (a.name < b.name ? -1 : 1));
    return { peers: [row(identity.self), ...others] };
  },

  print({ peers: rows }) {
    const titles = ['name', 'region', 'state', '>weight', '>missed', '>rtt ms', '>load', '>free'];
    const format = (value: number | null, as: (value: number) => string) =>
      value === null ? null : as(value);
    const listed = table(
      [...titles, 'version', 'certificate until', 'peer id'],
      rows.map((one) => [
        one.name,
        one.region,
        [
          one.state,
          one.expired && 'expired',
          one.cloned && 'cloned',
          one.incompatibility && 'incompatible',
          one.drain && 'drained',
          one.skipped.length > 0 && 'skipped',
          one.transferProblem,
        ]
          .filter(Boolean)
          .join(', '),
        format(one.weight, decimal),
        one.missed,
        format(one.roundTripMs, decimal),
        format(one.load, percent),
        format(one.storageFreeBytes, bytes),
        one.version,
        formatInstant(one.certificateExpires),
        one.pop,
      ]),
    );
    return [listed, ...drainLines(rows)].join('\n');
  },
});

const ownRow = ({ identity, network }: Needs) => ({
  pop: identity.self,
  name: identity.name,
  region: identity.region,
  state: 'self' as const,
  version: VERSION,
  incompatibility: null,
  charterFeatures: [...CHARTER_FEATURES],
  addresses: [...(network?.addresses() ?? [])],
  roundTripMs: null,
  since: null,
  purgesInStep: null,
  transferProblem: null,
});

function peerRow(daemon: Needs, pop: PopId, { inSync }: NoticesStatus) {
  const { census, identity, network, transfers } = daemon;
  const certificate = census.certificateOf(pop);
  return {
    pop,
    name: popName(daemon, pop),
    region: certificate?.region ?? identity.region,
    state: network?.isLinked(pop) ? ('connected' as const) : ('lost' as const),
    version: network?.versionOf(pop) ?? null,
    incompatibility: incompatibilityOf(daemon, pop) ?? null,
    charterFeatures: network?.profileOf(pop)?.features.slice() ?? null,
    addresses: [...(certificate?.addressesV4 ?? []), ...(certificate?.addressesV6 ?? [])],
    roundTripMs: network?.peers.roundTripMs(pop) ?? null,
    since: daemon.monitor.since(pop) ?? null,
    purgesInStep: inSync.includes(pop),
    transferProblem: transfers.problem(pop) ?? null,
  };
}

function summaryRow({ newest }: ForecasterStatus, pop: PopId) {
  const summary = newest.get(pop);
  if (!summary) return { load: null, storageFreeBytes: null, bandwidthFree: null, lastSummaryAt: null };
  const { load, storageFreeMiB, fillKiBps } = summary.capacities;
  return {
    load: load / 15,
    storageFreeBytes: storageFreeMiB * 2 ** 20,
    bandwidthFree: fillKiBps * 1024,
    lastSummaryAt: summary.to,
  };
}

function memberRow({ agreement }: ForecasterStatus, pop: PopId) {
  const member = agreement?.members.find((one) => one.pop === pop);
  return {
    member: member !== undefined,
    weight: member ? member.weight / 1_000 : null,
    missed: member?.missed ?? null,
  };
}
