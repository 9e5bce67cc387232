import { hash } from 'node:crypto';
import { readSite } from '../../../node/cluster/site-toml.ts';
import type { Charter, Normalization, Site } from '../../../protocol/cluster/charter/charter.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { charterOf } from '../cluster/operator.ts';
import type { SeededDraws } from '../world/random.ts';
import { drawSizes, type Sizes } from '../world/sizes.ts';
import { drawEditions, type Edition } from './editions.ts';

/** A site without any rules. */
export const PLAIN_HOST = 'plain.example';
/** A site with the rule `Settings.normalise`. Its origin serves it below `BASE_PATH`. */
export const NORMALIZED_HOST = 'normalized.example';
export const BASE_PATH = '/blog';
/** A site with the rules `Settings.editions`. */
export const RULED_HOST = 'ruled.example';
/** A site with a rule in trial, which gives all pages a lifetime. */
export const TRIED_HOST = 'tried.example';
/** A site with an origin of its own, which has `Settings.outage`. */
export const FRAGILE_HOST = 'fragile.example';
/** Its paths that have a rule with a lifetime, which is no permission to serve them later. */
export const COVERED_PREFIX = '/covered/';
/** Its paths that have `staleIfError`. */
export const SHELTERED_PREFIX = '/sheltered/';
export const SHELTERED_MS = 60_000;
export const STATIC_HOST = 'static.example';
/** A site with a folder. The origin of that has the host `FOLDER_HOST`, and gets each path without the folder. */
export const WORDPRESS_HOST = 'wordpress.example';
export const FOLDER = '/shop/';
export const FOLDER_HOST = 'shop.example';
export const PRESETS: Readonly<Record<string, string>> = {
  [STATIC_HOST]: 'static',
  [WORDPRESS_HOST]: 'wordpress',
};
/** A site and a folder below `SERVLET_BASE` of a server that has more files. A rule blocks `/private/*`. */
export const SERVLET_HOST = 'servlet.example';
export const SERVLET_BASE = '/public';

/** The sites that a basic run lacks, as their operator writes them. */
export const TWISTED_SITES = [
  { hosts: [STATIC_HOST], origin: 'http://files.example', preset: 'static' },
  {
    hosts: [WORDPRESS_HOST],
    origin: 'http://blog.example',
    preset: 'wordpress',
    folders: [{ path: FOLDER, origin: `http://${FOLDER_HOST}`, originHost: FOLDER_HOST }],
  },
  {
    hosts: [SERVLET_HOST],
    origin: `http://tomcat.example${SERVLET_BASE}`,
    folders: [{ path: '/maven/', origin: `http://tomcat.example${SERVLET_BASE}/`, originHost: SERVLET_HOST }],
    rules: [{ path: ['/private/*'], respond: 403 }],
  },
] as const;

/** One-way delay across the ocean, ms. The public route to the origin is slower than the one between the PoPs. */
export const OCEAN_MS = { pops: 60, origin: 110 };

/** What the operator has configured, and how far away the origin is. */
export interface Settings {
  /** Whether the charter lacks `TWISTED_SITES`. */
  readonly basic?: boolean | undefined;
  readonly pops: number;
  readonly sizes: Sizes;
  readonly epochMs: number;
  readonly shield: Site['shield'];
  readonly verify: NonNullable<Site['verify']>;
  readonly prefetch: Site['prefetch'];
  readonly normalise: Normalization;
  /** `http.heuristic`. */
  readonly heuristic: number;
  /** `cluster.audit`. */
  readonly audit: number;
  /** Maximum one-way delay to the origin, without the ocean, ms. */
  readonly originMs: number;
  /** Whether an ocean lies between PoP 0, which is beside the origin, and the others. Shields then pay. */
  readonly hasOcean: boolean;
  /** `watch` of the site without rules. */
  readonly watch: readonly string[];
  /** The rules in each version of the charter. */
  readonly editions: readonly Edition[];
  /** When the origin of `FRAGILE_HOST` fails, ms since `History.startedAt`. Without a status, it resets connections. */
  readonly outage: { readonly from: number; readonly to: number; readonly status: number | undefined };
}

const NO_RULE: Normalization = { dropParameters: [], sortParameters: false, ignoreQuery: false };

export function drawSettings(draws: SeededDraws): Settings {
  const hasOcean = draws.chance(0.4);
  return {
    pops: draws.pick([1, 2, 3, 3, 4, 5]),
    epochMs: draws.pick([3_000, 5_000]),
    shield: draws.pick(['auto', 'auto', 'auto', 'home', 'off'] as const),
    verify: draws.pick(['none', 'none', 'none', 'none', 'origin', 'two'] as const),
    prefetch: draws.pick([true, true, true, true, true, undefined, undefined, undefined, undefined, false]),
    normalise: draws.pick([
      { ...NO_RULE, ignoreQuery: true },
      { ...NO_RULE, dropParameters: ['utm_*', 'ref'], sortParameters: true },
    ]),
    heuristic: draws.pick([0, 0.1]),
    audit: draws.pick([0.01, 0.5, 1]),
    originMs: hasOcean ? 10 : draws.pick([20, 60, 200]),
    hasOcean,
    watch: draws.chance(0.7) ? ['/feed.xml', '/sitemap.xml', '/lists/*'] : [],
    editions: drawEditions(draws),
    outage: {
      from: draws.between(8_000, 16_000),
      to: draws.between(20_000, 30_000),
      status: draws.pick([undefined, undefined, 500, 503]),
    },
    sizes: drawSizes(draws),
  };
}

export function charterFor(
  { epochMs, shield, verify, prefetch, normalise, editions, watch, basic }: Settings,
  edition = 0,
): Charter {
  const charter = charterOf(epochMs, 1);
  const [first, second] = charter.sites as [Site, Site];
  const rules = editions[edition] ?? [];
  const siteOf = (host: string): Site => ({
    ...first,
    id: host.split('.')[0] as SiteId,
    hosts: [host],
    secret: Uint8Array.from(hash('sha256', host, 'buffer')),
    normalise: NO_RULE,
  });
  const sites = [
    {
      ...first,
      hosts: [PLAIN_HOST],
      normalise: NO_RULE,
      ...(watch.length > 0 && { watch, watchInterval: 4_000 }),
    },
    { ...second, hosts: [NORMALIZED_HOST], origin: second.origin + BASE_PATH, normalise },
    { ...siteOf(RULED_HOST), ...(rules.length > 0 && { rules }) },
    { ...siteOf(TRIED_HOST), trial: { rules: [{ name: 'pages', lifetime: '10m' }], positions: [0] } },
    {
      ...siteOf(FRAGILE_HOST),
      origin: 'http://fragile-origin.example',
      rules: [
        { name: 'covered', path: [`${COVERED_PREFIX}*`], lifetime: '3s' },
        { name: 'sheltered', path: [`${SHELTERED_PREFIX}*`], staleIfError: `${SHELTERED_MS / 1_000}s` },
      ],
    },
    ...(basic ? [] : TWISTED_SITES).map((table) => {
      const { id, secret } = siteOf(table.hosts[0]);
      const { accessKeys, ...written } = readSite({ id, ...table });
      return { ...written, secret };
    }),
  ];
  return {
    ...charter,
    version: edition + 1,
    sites: sites.map((site) => ({ ...site, shield, verify, prefetch })),
  };
}
