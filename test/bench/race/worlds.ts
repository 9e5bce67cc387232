import { places, roundTripMs } from '../../../node/cli/demo/load/places.ts';

/** Usual and maximum number of PoPs. */
export const POPS = 5;
/** Sites 0 to 4 are the PoPs, and the next one is the origin. */
export const ORIGIN = POPS;
/** Site of the clients that have addresses of their own. For distances, those of each further region count as the next site. */
export const CLIENTS = ORIGIN + 1;
export const SITES = CLIENTS + POPS;
const LAST_MILE_MS = 10;
export const firstPops = (length: number): number[] => Array.from({ length }, (_, pop) => pop);
export const ALL_POPS: readonly number[] = firstPops(POPS);
/** Time that the origin takes for each response, ms. */
export const THINK_MS = 30;
/** Rate of each direction between two sites: 200 Mbit/s. */
export const BYTES_PER_MS = 25_000;

/** The PoPs with their round trips to each other and to the origin, ms. */
export interface World {
  readonly pops: readonly string[];
  readonly between: readonly (readonly number[])[];
  readonly origin: readonly number[];
  /** What the link of a client adds to each round trip. */
  readonly lastMileMs?: number;
  /** Rate that all paths from the origin share. */
  readonly uplinkMbit?: number | undefined;
  /** The same for each PoP. */
  readonly linksMbit?: readonly number[];
  /** Whether these rates also limit what a site receives. Bare acknowledgments then pass all queues, as under fair queueing. */
  readonly isDuplex?: boolean;
  /** Chance that a path loses a TCP segment. */
  readonly loss?: number | undefined;
}

/** The regions of the demo. */
const GLOBE = {
  pops: places(POPS).map(({ region }) => region),
  between: ALL_POPS.map((from) => ALL_POPS.map((to) => (from === to ? 0 : roundTripMs(from, to)))),
};

/** In each world, the first PoP is the nearest to the origin. */
export const WORLDS = {
  global: { ...GLOBE, origin: [20, 65, 131, 160, 192] },
  /** No PoP is near the origin. */
  remote: { ...GLOBE, origin: [120, 170, 200, 270, 300] },
  /** PoPs near each other, with the origin on another continent. */
  regional: {
    pops: ['london', 'frankfurt', 'madrid', 'stockholm', 'warsaw'],
    between: [
      [0, 15, 30, 30, 32],
      [15, 0, 32, 25, 20],
      [30, 32, 0, 55, 50],
      [30, 25, 55, 0, 25],
      [32, 20, 50, 25, 0],
    ],
    origin: [135, 150, 160, 165, 170],
  },
} satisfies Record<string, World>;

/** Parses the option `--pops`. */
export function popCountOf(text = `${POPS}`): number {
  if (/^[345]$/.test(text)) return Number(text);
  throw new Error(`--pops ${text}: choose from 3, 4, 5`);
}

/** Returns a world with only its first `count` PoPs. */
export const shrunk = (world: World, count: number): World => ({
  ...world,
  pops: world.pops.slice(0, count),
  between: world.between.slice(0, count).map((row) => row.slice(0, count)),
  origin: world.origin.slice(0, count),
});

/** Returns the round trip between two sites, ms. */
export function roundTripOf(world: World, from: number, to: number): number {
  const { between, origin, lastMileMs = LAST_MILE_MS } = world;
  if (Math.max(from, to) >= CLIENTS) return lastMileMs + roundTripOf(world, from % CLIENTS, to % CLIENTS);
  if (from === ORIGIN || to === ORIGIN) return origin[Math.min(from, to)] ?? 0;
  return between[from]?.[to] ?? 0;
}
