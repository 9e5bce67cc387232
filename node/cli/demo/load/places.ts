import type { RegionId } from '../../../../protocol/core/ids.ts';
import { itemAt } from './load.ts';

/** A region of the demo. */
export interface DemoPlace {
  readonly region: RegionId;
  /** Top-level domains by which the clients of a replayed log are assigned to this region. */
  readonly domains: readonly string[];
}

/**
 * The regions, of which a cluster of n PoPs uses the first n. Clients in generic domains, such as com and edu, are
 * divided between the two US regions by a hash of their name.
 */
export const PLACES: readonly DemoPlace[] = [
  { region: 'us-east' as RegionId, domains: ['ca', 'mx'] },
  { region: 'us-west' as RegionId, domains: [] },
  {
    region: 'europe' as RegionId,
    domains:
      'uk de nl fr it ie es pt be ch at dk gr pl cz hu ru su ro si hr sk lu il tr za bg ua ee lv lt is yu'.split(
        ' ',
      ),
  },
  {
    region: 'asia' as RegionId,
    domains: 'jp kr tw hk sg my th cn id ph in pk ae kw'.split(' '),
  },
  { region: 'oceania' as RegionId, domains: ['au', 'nz', 'gu', 'fj'] },
  { region: 'nordic' as RegionId, domains: ['se', 'no', 'fi'] },
  { region: 'brazil' as RegionId, domains: 'br ar cl co pe uy ve cr ec pa'.split(' ') },
  { region: 'india' as RegionId, domains: ['in', 'lk'] },
];

export const placeAt = (index: number): DemoPlace => itemAt(PLACES, index);

/**
 * Round trips between the regions in ms, rows and columns in the order of `PLACES`: country means measured by RIPE
 * Atlas (Ireland for Europe, Japan for Asia, Australia for Oceania, Finland for the Nordic countries); the two
 * American coasts, which are one country there, are set to 65 ms apart.
 */
const ROUND_TRIPS_MS: readonly (readonly number[])[] = [
  [5, 65, 131, 160, 192, 128, 150, 212],
  [65, 5, 150, 130, 175, 160, 181, 212],
  [131, 150, 5, 195, 242, 80, 237, 180],
  [160, 130, 195, 5, 132, 204, 249, 115],
  [192, 175, 242, 132, 5, 280, 321, 183],
  [128, 160, 80, 204, 280, 5, 218, 213],
  [150, 181, 237, 249, 321, 218, 5, 334],
  [212, 212, 180, 115, 183, 213, 334, 5],
];

/** Round trip in ms between two regions by their position in `PLACES`. */
export function roundTripMs(from: number, to: number): number {
  return ROUND_TRIPS_MS[from]?.[to] ?? 300;
}

/** The first `count` regions, at least one, at most all. */
export function places(count: number): readonly DemoPlace[] {
  return PLACES.slice(0, Math.max(1, Math.min(count, PLACES.length)));
}

/** Returns the `distances` table of the charter. */
export function distanceTable(regions: number): Record<string, Record<string, number>> {
  const used = places(regions);
  return Object.fromEntries(
    used.map((from, i) => [
      from.region,
      Object.fromEntries(used.map((to, j) => [to.region, roundTripMs(i, j)])),
    ]),
  );
}

/** Maximum number of clients with distinct addresses in a region. */
export const CLIENTS_PER_REGION = 1_000_000;
/** Number of /24 networks in a region. Clients are spread over all of them, because PoPs count clients by /24. */
const NETWORKS_PER_REGION = 4096;

/** The only address that the demo uses. */
export const LOOPBACK = '127.0.0.1';

/**
 * Nothing listens on these addresses or connects from them, because macOS has only 127.0.0.1. DNS returns 127.0.0.(10+i)
 * for PoP i, and clients translate that into its port. The clients of region r name an address of 127.(16r+16).0.0/12 in
 * X-Forwarded-For, which the charter maps to the region.
 */
export const popAddress = (index: number): string => `127.0.0.${10 + index}`;
export const clientNetwork = (region: number): string => `127.${16 * (region + 1)}.0.0/12`;
export function clientAddress(region: number, client: number): string {
  const number = client % CLIENTS_PER_REGION;
  const block = number % NETWORKS_PER_REGION;
  const host = 1 + Math.floor(number / NETWORKS_PER_REGION);
  return `127.${16 * (region + 1) + (block >>> 8)}.${block & 255}.${host}`;
}
