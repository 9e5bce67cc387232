import type { RegionId } from '../../core/ids.ts';
import { type Charter, distanceMs, LOCAL_DISTANCE_MS } from './charter.ts';
import { COUNTRY_POSITIONS } from './countries.ts';

/** A place on the earth, in degrees north and east. */
export type Position = readonly [latitude: number, longitude: number];

export interface PlacedPop {
  readonly name: string;
  readonly region: RegionId;
  readonly position?: Position | undefined;
}

const EARTH_RADIUS_KM = 6_371;
const RADIANS = Math.PI / 180;
/** Round trip per km: light in fiber, on a way that is 40 % longer than the great circle. */
const KM_MS = 0.014;

export function kilometers([north, east]: Position, [otherNorth, otherEast]: Position): number {
  const haversine = (degrees: number) => Math.sin((degrees * RADIANS) / 2) ** 2;
  const across = Math.cos(north * RADIANS) * Math.cos(otherNorth * RADIANS) * haversine(east - otherEast);
  return 2 * EARTH_RADIUS_KM * Math.asin(Math.sqrt(Math.min(1, haversine(north - otherNorth) + across)));
}

/** Returns the round trip from a region to each PoP, ms. With `nearest`, a region lies where its PoPs are, or else its countries. */
export function roundTripsFrom(
  charter: Pick<Charter, 'distances' | 'nearest'> & Partial<Pick<Charter, 'countries'>>,
  region: RegionId,
  pops: readonly PlacedPop[],
): number[] {
  const homes = pops.flatMap(({ position, ...pop }) =>
    charter.nearest && position && pop.region === region ? [position] : [],
  );
  if (charter.nearest && homes.length === 0)
    for (const [country, position] of COUNTRY_POSITIONS)
      if (charter.countries?.[country] === region) homes.push(position);
  const typed = charter.distances[region] ?? {};
  // An estimate never goes before a PoP whose distance the operator has stated.
  const leastMs = Math.max(LOCAL_DISTANCE_MS, ...Object.values(typed)) + 1;
  return pops.map(({ name, region: home, position }) => {
    const isKnown = home === region || Object.hasOwn(typed, name) || Object.hasOwn(typed, home);
    if (isKnown || !position || homes.length === 0) return distanceMs(charter, region, name, home);
    return leastMs + Math.round(KM_MS * Math.min(...homes.map((one) => kilometers(one, position))));
  });
}
