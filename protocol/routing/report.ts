import * as v from 'valibot';
import { SITES_MAX } from '../cluster/charter/features.ts';
import type { Position } from '../cluster/charter/positions.ts';
import type { PopId, SiteId } from '../core/ids.ts';
import { gossipTopic } from '../core/ports/gossip.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { popId, regionId, rows, siteId, text, uint } from '../core/wire/schemas.ts';
import { condensedFlows, type Flow, type TrafficRate } from '../demand/flows.ts';

/** Maximum length of most lists of a report, and of its flows. */
export const REPORTED_MAX = 256;
export const FLOWS_MAX = 2 * SITES_MAX;
/** Stands for a capacity that is unknown. */
export const UNLIMITED = 1e12;

/** A port on which a PoP serves clients, at an address of its certificate. */
export type ServicePort = readonly [address: string, port: number, isSecure: boolean];

/** The traffic of a PoP since its previous measurement. */
export interface LoadReport {
  readonly flows: readonly Flow[];
  /** What it offers to serve. */
  readonly capacity: TrafficRate;
  /** Whether it is at its limit, so that it may be slow to respond. */
  readonly isSaturated: boolean;
}

/** What a PoP tells the DNS servers. Each report replaces the previous one. */
export interface RoutingReport extends LoadReport {
  /** Unix ms. */
  readonly at: number;
  readonly position: Position | undefined;
  readonly listeners: readonly ServicePort[];
  /** Its addresses at which resolvers can query it. */
  readonly nameServers: readonly string[];
  /** The addresses of other PoPs that it probes. */
  readonly probed: readonly (readonly [pop: PopId, address: string, isUp: boolean])[];
  /** The ports of those PoPs that it cannot connect to, even if that does not count in `probed`. Not in version 1. */
  readonly closed?: readonly (readonly [pop: PopId, address: string, port: number])[];
  /** Its addresses that must leave DNS even if their port has never answered. Not in version 1. */
  readonly unproven?: readonly string[];
  /** The sites whose redirected clients it can serve, and whether also over TLS. Not in version 1. */
  readonly overflow?: readonly (readonly [site: SiteId, hasCertificate: boolean])[];
  /** Whether it can connect to the origins of the sites for which some PoP cannot. */
  readonly origins: readonly (readonly [site: SiteId, isReached: boolean])[];
  /** Demand that its operator has announced. */
  readonly announced: readonly Flow[];
  /** PoPs that its operator is about to drain. */
  readonly leaving: readonly PopId[];
  /** PoPs from which it is to take over clients, and whose files it has copied. */
  readonly warmFor: readonly PopId[];
}

/** Rates travel as whole numbers per minute, and degrees as hundredths above −180. */
const rate = v.pipe(
  uint(60 * UNLIMITED),
  v.transform((perMinute) => perMinute / 60),
);
const packRate = ({ requests, bytes }: TrafficRate) =>
  [requests, bytes].map((value) => Math.ceil(60 * Math.min(UNLIMITED, value)));
const degrees = v.pipe(
  uint(36_000),
  v.transform((hundredths) => (hundredths - 18_000) / 100),
);
const flowRow = v.pipe(
  v.strictTuple([siteId, regionId, rate, rate]),
  v.transform(([site, region, requests, bytes]): Flow => ({ site, region, requests, bytes })),
);
const packFlows = (flows: readonly Flow[], max: number) =>
  condensedFlows(flows, max).map((flow) => [flow.site, flow.region, ...packRate(flow)]);
const address = text(45);
const port = uint(65_535);

/** The maximum lengths of the lists in each version. */
type Lengths = Readonly<Record<'flows' | 'listeners' | 'results', number>>;
const LENGTHS_1: Lengths = { flows: REPORTED_MAX, listeners: 8, results: REPORTED_MAX };
const LENGTHS: Lengths = { flows: FLOWS_MAX, listeners: 64, results: SITES_MAX };

const fieldsOf = (max: Lengths) =>
  v.strictTuple([
    uint(),
    rows(flowRow, max.flows),
    rows(flowRow, REPORTED_MAX),
    v.strictTuple([rate, rate]),
    v.boolean(),
    v.nullable(v.strictTuple([degrees, degrees])),
    rows(v.strictTuple([address, port, v.boolean()]), max.listeners),
    rows(address, max.listeners),
    rows(v.strictTuple([popId, address, v.boolean()]), max.results),
    rows(v.strictTuple([siteId, v.boolean()]), max.results),
    rows(popId, REPORTED_MAX),
    rows(popId, REPORTED_MAX),
  ]);

const pack = (report: RoutingReport, max: Lengths): unknown[] => [
  report.at,
  packFlows(report.flows, max.flows),
  packFlows(report.announced, REPORTED_MAX),
  packRate(report.capacity),
  report.isSaturated,
  report.position?.map((value) => Math.round(100 * value) + 18_000) ?? null,
  ...[report.listeners, report.nameServers].map((list) => list.slice(0, max.listeners)),
  ...[report.probed, report.origins].map((list) => list.slice(0, max.results)),
  ...[report.leaving, report.warmFor].map((list) => list.slice(0, REPORTED_MAX)),
];

function unpack(fields: v.InferOutput<ReturnType<typeof fieldsOf>>): RoutingReport {
  const [at, flows, announced, [requests, bytes], isSaturated, position, ...lists] = fields;
  const [listeners, nameServers, probed, origins, leaving, warmFor] = lists;
  const load = { flows, capacity: { requests: requests || 1, bytes: bytes || 1 }, isSaturated };
  const place = { position: position ?? undefined, listeners, nameServers };
  return { at, ...load, ...place, announced, probed, origins, leaving, warmFor };
}

const ROUTING_TOPIC_1 = gossipTopic<RoutingReport>({
  name: 'routing',
  id: 'routing/1',
  flood: false,
  message: messageCodec('routing report', fieldsOf(LENGTHS_1), (report) => pack(report, LENGTHS_1), unpack),
});

export const ROUTING_TOPIC = gossipTopic<RoutingReport>({
  ...ROUTING_TOPIC_1,
  id: 'routing/2',
  isForNeighbors: true,
  message: messageCodec(
    'routing report',
    v.strictTuple([
      fieldsOf(LENGTHS),
      rows(v.strictTuple([popId, address, port]), REPORTED_MAX),
      rows(address, LENGTHS.listeners),
      rows(v.strictTuple([siteId, v.boolean()]), SITES_MAX),
    ]),
    (report: RoutingReport) => [
      pack(report, LENGTHS),
      report.closed?.slice(0, REPORTED_MAX) ?? [],
      report.unproven ?? [],
      report.overflow ?? [],
    ],
    ([fields, closed, unproven, overflow]): RoutingReport => ({
      ...unpack(fields),
      closed,
      unproven,
      overflow,
    }),
  ),
  older: [ROUTING_TOPIC_1],
});
