import * as v from 'valibot';
import type { Position } from '../cluster/charter/positions.ts';
import type { PopId, SiteId } from '../core/ids.ts';
import { gossipTopic } from '../core/ports/gossip.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { popId, regionId, rows, siteId, text, uint } from '../core/wire/schemas.ts';
import type { Flow, TrafficRate } from '../demand/flows.ts';

/** Maximum length of the lists of a report. */
export const REPORTED_MAX = 256;
export const LISTENERS_MAX = 8;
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
const flowRows = rows(
  v.pipe(
    v.strictTuple([siteId, regionId, rate, rate]),
    v.transform(([site, region, requests, bytes]): Flow => ({ site, region, requests, bytes })),
  ),
  REPORTED_MAX,
);
const packFlows = (flows: readonly Flow[]) =>
  flows.slice(0, REPORTED_MAX).map((flow) => [flow.site, flow.region, ...packRate(flow)]);
const address = text(45);

export const ROUTING_TOPIC = gossipTopic({
  name: 'routing',
  id: 'routing/1',
  flood: false,
  message: messageCodec(
    'routing report',
    v.strictTuple([
      uint(),
      flowRows,
      flowRows,
      v.strictTuple([rate, rate]),
      v.boolean(),
      v.nullable(v.strictTuple([degrees, degrees])),
      rows(v.strictTuple([address, uint(65_535), v.boolean()]), LISTENERS_MAX),
      rows(address, LISTENERS_MAX),
      rows(v.strictTuple([popId, address, v.boolean()]), REPORTED_MAX),
      rows(v.strictTuple([siteId, v.boolean()]), REPORTED_MAX),
      rows(popId, REPORTED_MAX),
      rows(popId, REPORTED_MAX),
    ]),
    (report: RoutingReport) => [
      report.at,
      packFlows(report.flows),
      packFlows(report.announced),
      packRate(report.capacity),
      report.isSaturated,
      report.position?.map((value) => Math.round(100 * value) + 18_000) ?? null,
      ...[report.listeners, report.nameServers].map((list) => list.slice(0, LISTENERS_MAX)),
      ...[report.probed, report.origins, report.leaving, report.warmFor].map((list) =>
        list.slice(0, REPORTED_MAX),
      ),
    ],
    ([at, flows, announced, [requests, bytes], isSaturated, position, ...lists]): RoutingReport => {
      const [listeners, nameServers, probed, origins, leaving, warmFor] = lists;
      const load = { flows, capacity: { requests: requests || 1, bytes: bytes || 1 }, isSaturated };
      return {
        at,
        ...load,
        position: position ?? undefined,
        announced,
        listeners,
        nameServers,
        probed,
        origins,
        leaving,
        warmFor,
      };
    },
  ),
});
