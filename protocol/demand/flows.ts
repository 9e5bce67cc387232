import type { PopId, RegionId, SiteId } from '../core/ids.ts';

/** Traffic, or the capacity for it, per second of real time. */
export interface TrafficRate {
  readonly requests: number;
  readonly bytes: number;
}

/** The traffic of the clients of one region for one site: the unit that DNS can steer. */
export interface Flow extends TrafficRate {
  readonly site: SiteId;
  readonly region: RegionId;
}

/** Flows by `flowKey`. */
export type Flows = ReadonlyMap<string, Flow>;

/** The PoPs that get the clients of a site and region. */
export interface FlowShares extends Pick<Flow, 'site' | 'region'> {
  /** They add up to 1. */
  readonly shares: readonly (readonly [pop: PopId, share: number])[];
}

export const NO_TRAFFIC: TrafficRate = { requests: 0, bytes: 0 };

/** Neither name contains a space. */
export const flowKey = ({ site, region }: Pick<Flow, 'site' | 'region'>): string => `${site} ${region}`;

export const scaled = <T extends TrafficRate>(rate: T, factor: number): T => ({
  ...rate,
  requests: factor * rate.requests,
  bytes: factor * rate.bytes,
});

/** Computes requests and bytes in the same way. */
export const rateBy = (compute: (unit: keyof TrafficRate) => number): TrafficRate => ({
  requests: compute('requests'),
  bytes: compute('bytes'),
});

export const totalOf = (rates: readonly TrafficRate[]): TrafficRate => ({
  requests: rates.reduce((sum, { requests }) => sum + requests, 0),
  bytes: rates.reduce((sum, { bytes }) => sum + bytes, 0),
});

/** Returns the part of a capacity that traffic takes, in requests or in bytes, whichever is greater. */
export const loadOf = (traffic: TrafficRate, capacity: TrafficRate): number =>
  Math.max(
    traffic.requests && traffic.requests / capacity.requests,
    traffic.bytes && traffic.bytes / capacity.bytes,
  );

/** Combines the flows of each site and region; by default, adds them. */
export function mergeFlows(
  flows: Iterable<Flow>,
  combine = (a: number, b: number): number => a + b,
): Map<string, Flow> {
  const merged = new Map<string, Flow>();
  for (const flow of flows) {
    const key = flowKey(flow);
    const known = merged.get(key);
    merged.set(
      key,
      known
        ? {
            ...flow,
            requests: combine(known.requests, flow.requests),
            bytes: combine(known.bytes, flow.bytes),
          }
        : flow,
    );
  }
  return merged;
}

/** Returns the `count` flows with the greatest part of all requests or bytes. */
export function largestFlows(flows: readonly Flow[], count: number): Flow[] {
  const total = totalOf(flows);
  return flows.toSorted((a, b) => loadOf(b, total) - loadOf(a, total)).slice(0, count);
}

/** Returns at most `count` flows with the same total: the largest ones stand in for those that are left out. */
export function condensedFlows(flows: readonly Flow[], count: number): readonly Flow[] {
  if (flows.length <= count) return flows;
  const largest = largestFlows(flows, count);
  const [all, listed] = [totalOf(flows), totalOf(largest)];
  return largest.map((flow) => ({
    ...flow,
    ...rateBy((unit) => all[unit] * (listed[unit] > 0 ? flow[unit] / listed[unit] : 1 / count)),
  }));
}
