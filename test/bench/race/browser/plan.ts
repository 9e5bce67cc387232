import type { Conditions } from '../plan.ts';
import type { World } from '../worlds.ts';

/** Paths in the directory of `fetchSites`. The largest element of `shop` is an `<img>`. */
export const PAGES = {
  docs: '/docs/library/json.html',
  landing: '/landing/dist/index.html',
  admin: '/admin/index3.html',
  shop: '/admin/pages/examples/e-commerce.html',
};
export type PageName = keyof typeof PAGES;

/** Visits follow each other in this order, for files that are new in each round. `after` lists those that one needs. */
export const VISITS = {
  cold: { title: 'new to the cluster', after: [] },
  elsewhere: { title: 'seen at another PoP', after: ['cold'] },
  second: { title: 'second visitor', after: ['cold'] },
  warm: { title: 'warm', after: ['cold', 'second'] },
  returning: { title: 'returning', after: ['cold', 'second', 'warm'] },
  cookie: { title: 'with a cookie', after: ['cold'] },
} as const;
export type VisitName = keyof typeof VISITS;

/** The last mile, with its round trip to the nearest PoP. */
export const LINKS = { broadband: { mbit: 10, ms: 40 }, mobile: { mbit: 1.6, ms: 150 } };
export type LinkName = keyof typeof LINKS;

/** The site beside the origin, with a PoP of Presage and the shield of nginx. */
export const NEAR = 0;
/** Visitors live in two distant regions. These are also the sites of Presage's PoPs there. */
export const REGIONS = [1, 2] as const;
export type Region = (typeof REGIONS)[number];
/** nginx has sites of its own in the same places, because it needs another setting of the kernel. */
export const nginxSiteOf = (region: Region): number => region + REGIONS.length;

/** The part of a link's round trip that lies between the visitor's provider and the PoP. The rest is on every path. */
const REGION_MS = 30;

export function worldOf(link: LinkName): World {
  const first = [150, REGION_MS, 60, REGION_MS, 60];
  const second = [160, 60, REGION_MS, 60, REGION_MS];
  return {
    pops: ['near', 'first', 'second', 'first-nginx', 'second-nginx'],
    between: [[0, 150, 160, 150, 160], first, second, first, second],
    origin: [4, 150, 160, 150, 160],
    lastMileMs: LINKS[link].ms - REGION_MS,
  };
}

export interface Entrant {
  /** `nginx`, `origin`, or any other name for Presage. Names that begin with `bare` have no preset. */
  readonly name: string;
  /** Presage's main file. */
  readonly program: string;
}

export interface Plan {
  readonly entrants: readonly Entrant[];
  readonly rounds: number;
  readonly pages: readonly PageName[];
  readonly visits: readonly VisitName[];
  readonly link: LinkName;
  /** Whether the origin compresses all text, and not only HTML. */
  readonly compressesAll: boolean;
  readonly sites: string;
  readonly chromium: string;
  readonly out: string | undefined;
}

/** One response. Like all times of a visit, these count from the start of the connection, ms. */
export interface FileTiming {
  readonly path: string;
  readonly requested: number;
  readonly firstByte: number;
  readonly lastByte: number;
  /** Size of the body as it was sent. */
  readonly bytes: number;
  readonly status: number;
  readonly encoding?: string | undefined;
  readonly cacheStatus?: string | undefined;
}

export interface Timings {
  readonly handshake: number;
  /** Arrival of the last of the page, its style sheets and its blocking scripts. It depends little on the processor. */
  readonly blocking: number;
  /** The largest contentful paint. */
  readonly paint: number;
  /** The tag of that element. */
  readonly largest: string;
  readonly load: number;
  readonly files: readonly FileTiming[];
}

export interface Sample extends Timings {
  readonly round: number;
  readonly page: PageName;
  readonly visit: VisitName;
  readonly name: string;
  readonly files: readonly (FileTiming & { readonly originBytes: number })[];
}

export interface Outcome {
  readonly samples: readonly Sample[];
  /** Bytes of whole IP packets, without the warm-up. */
  readonly traffic: readonly { name: string; origin: number; peers: number }[];
  readonly conditions: Conditions;
}
