import { figuresOf, type PopReport, REPORT_TOPIC } from '../../../protocol/admin/monitoring/messages.ts';
import type { RegionId, SiteId } from '../../../protocol/core/ids.ts';
import type { StreamProtocol } from '../../../protocol/core/ports/streams.ts';
import { PAST_PROTOCOL } from '../../../protocol/demand/past.ts';
import { HANDOVER_PROTOCOL } from '../../../protocol/placement/demand-transfer.ts';
import { PURGE_ARCHIVE_PROTOCOL } from '../../../protocol/purge/invalidation/batch.ts';
import { DIGEST_PROTOCOL } from '../../../protocol/replication/catalogue/digests.ts';
import { ORIGIN_TIME_PROTOCOL, PARENT_PROTOCOL } from '../../../protocol/replication/parent-messages.ts';
import { ROUTING_TOPIC, type RoutingReport } from '../../../protocol/routing/report.ts';
import { divide } from '../../../protocol/routing/shares.ts';
import { founder, key16, START } from '../../property/consensus/decision/cluster.ts';
import { called, published } from '../cluster.ts';
import { codecTarget, mustHold, type Target } from '../target.ts';
import { summary } from './wire.ts';

const { pop } = founder(1);
const site = 'shop' as SiteId;
const address = '192.0.2.1';
const flows = [{ site, region: 'eu' as RegionId, requests: 9, bytes: 9_000 }];
const routing: RoutingReport = {
  at: START,
  flows,
  announced: flows,
  capacity: { requests: 5, bytes: 1e6 },
  isSaturated: true,
  position: [50, 9],
  listeners: [[address, 80, false]],
  nameServers: [address],
  probed: [[pop, address, false]],
  closed: [[pop, address, 80]],
  unproven: [address],
  overflow: [[site, true]],
  origins: [[site, false]],
  leaving: [pop],
  warmFor: [pop],
};
const report: PopReport = {
  at: START,
  version: '1.2.3',
  startedAt: START,
  rates: figuresOf(() => 3),
  load: 0.5,
  diskBytes: 1,
  diskBudget: 9,
  freeBytes: 9,
  nearestMs: 5,
  copiedBytes: 9,
  usedBytes: 1,
  forecastHits: 1,
  awaited: [pop],
  problems: [{ code: 'ADDRESS_CLOSED', subject: address, what: 'a', effect: 'b', remedy: 'c', since: START }],
  upcoming: [],
  bursts: [{ key16: key16(1), at: START, count: 9 }],
  transfers: [],
};

const callTarget = <T, R>(protocol: StreamProtocol<T, R>, request: NoInfer<T>): Target => ({
  ...codecTarget(`${protocol.name}-call`, protocol.request, [request]),
  run: called(protocol),
});

function checkShares({ flows, announced, capacity }: RoutingReport): void {
  const requests = [...flows, ...announced].map((demand, at) => ({
    demand,
    pops: Uint16Array.of(0, 1),
    isDisplaced: at % 2 === 1,
  }));
  for (const shares of divide(requests, [capacity, routing.capacity]))
    mustHold(
      Math.abs([...shares.values()].reduce((sum, one) => sum + one, -1)) < 1e-6,
      'shares do not add up to 1',
    );
}

/** What PoPs tell each other about load, health, origins and their stores. */
export const reportTargets: readonly Target[] = [
  codecTarget('routing-shares', ROUTING_TOPIC.message, [routing], checkShares),
  { ...codecTarget('routing-report', ROUTING_TOPIC.message, [routing]), run: published(ROUTING_TOPIC) },
  { ...codecTarget('pop-report', REPORT_TOPIC.message, [report]), run: published(REPORT_TOPIC) },
  callTarget(PAST_PROTOCOL, PAST_PROTOCOL.request.decode(summary)),
  callTarget(HANDOVER_PROTOCOL, [site]),
  callTarget(DIGEST_PROTOCOL, 7),
  callTarget(ORIGIN_TIME_PROTOCOL, { times: [[site, 5, 9]], areAll: true }),
  codecTarget('handover-reply', HANDOVER_PROTOCOL.reply, [[{ key16: key16(1), site, size: 9, rate: 2 }]]),
  codecTarget('parent-end', PARENT_PROTOCOL.reply, [[['server-timing', 'a']]]),
  codecTarget('purge-archive-reply', PURGE_ARCHIVE_PROTOCOL.reply, [
    { progress: new Map([[`${pop}.7`, 2]]), batches: [[new Uint8Array(8), new Uint8Array(64)]] },
  ]),
];
