import type { RegionId, SiteId } from '../../core/ids.ts';
import type { Folder } from './folder.ts';
import type { RegionHours } from './hours.ts';
import type { Preset, Rule } from './rule.ts';

// The charter is the cluster's configuration: sites, rules, regions and distances. PoPs exchange cached responses, so
// they must compute the same cache keys and apply the same rules. Settings of a single PoP, such as addresses and
// directories, are in its own configuration file instead.
//
// The operator adds a site, signs version 8 and gives it to one PoP. Peers compare their versions and send each other
// the newer document (`standing.ts`). Consensus carries only a small signed header with the version and the hash,
// called the terms (`terms.ts`).
//
// - A PoP verifies each charter against the operator's key, so the peer that relays it need not be trusted.
// - A charter names the newer features that it uses. A release that lacks one rejects the charter with
//   `CHARTER_TOO_NEW` instead of misreading it (`features.ts`).
// - The document contains the secrets of the sites, so it is not public.

/** The configuration that all PoPs of a cluster share. */
export interface Charter {
  /** Rises with every change. */
  readonly version: number;
  /** Name of the cluster, for display. */
  readonly cluster: string;
  /** Interval at which PoPs forecast and agree, ms of real time. */
  readonly epochMs: number;
  /** Planning horizon, ms of demand time. */
  readonly horizonMs: number;
  /** Number of PoPs that forecast each resource in a cluster of 60 or more; 0 for all. */
  readonly committee: number;
  readonly regions: readonly RegionId[];
  /**
   * Round trips in whole ms by client region, then by name or region of the PoP. Default: `LOCAL_DISTANCE_MS` within a
   * region, otherwise `UNKNOWN_DISTANCE_MS`.
   */
  readonly distances: Readonly<Record<string, Readonly<Record<string, number>>>>;
  /** Regions of client networks (CIDR). They take precedence over countries. */
  readonly networks: readonly { readonly cidr: string; readonly region: RegionId }[];
  /** Region of each ISO 3166 country code. */
  readonly countries: Readonly<Record<string, RegionId>>;
  /** Whether further clients belong to the region of the nearest PoP, and positions stand in for missing distances. */
  readonly nearest?: boolean;
  /** Region of all other clients. */
  readonly defaultRegion: RegionId;
  readonly hours?: readonly RegionHours[];
  readonly sites: readonly Site[];
  readonly acme?: Acme;
}

/** The certificate authority for automatic certificates. The operator has accepted its terms of service. */
export interface Acme {
  /** URL of its ACME directory. */
  readonly directory: string;
  /** E-mail address for the accounts. */
  readonly contact?: string;
  /** Name of the secret with which each PoP binds its account to one of the operator (RFC 8555 §7.3.4). */
  readonly externalAccount?: string;
}

const UNKNOWN_DISTANCE_MS = 300;
export const LOCAL_DISTANCE_MS = 5;

export const VERIFY_RULES = ['none', 'origin', 'two'] as const;

/** A group of host names with one origin and one policy. */
export interface Site {
  readonly id: SiteId;
  /** Host names in lower case; `*` matches every host that no other site names. */
  readonly hosts: readonly string[];
  /** Base URL of the origin, `http://` or `https://`; `NO_ORIGIN` if the site has only folders. */
  readonly origin: string;
  /** Value of the Host header sent to the origin; by default the client's. */
  readonly originHost?: string;
  /** Price of a MiB from the origin, as the ms of client latency that the operator would accept to avoid it. */
  readonly originPrice?: number;
  /** Secret with which the key16s of this site are computed, 32 bytes. */
  readonly secret: Uint8Array;
  readonly normalise: Normalization;
  /** Names of the PoPs that may store this site's content and know its URLs; `*` for all. */
  readonly allow: readonly string[];
  /** Evidence that a replica from a peer needs besides its signature: none (default), the origin, or a second PoP. */
  readonly verify?: (typeof VERIFY_RULES)[number];
  /** Whether the PoPs obtain and renew a TLS certificate for `hosts`. */
  readonly certificate?: 'auto';
  /** Further names in that certificate, which may be wildcards. */
  readonly certificateNames?: readonly string[];
  /** Whether requests without TLS are redirected to HTTPS. */
  readonly httpsRedirect?: boolean;
  /** Whether requests carry `X-Forwarded-For` to the origin. Default: true. */
  readonly clientAddress?: boolean;
  /** The client address that Presage sends in background requests, or false for none. Default: one in no allow list. */
  readonly ownAddress?: string | false;
  /** Whether a stored response keeps its `Set-Cookie` for all clients. Default: false. */
  readonly shareCookies?: boolean;
  /** Whether clients must present a signed URL or a bearer token. */
  readonly private: boolean;
  /** Keys for URLs and bearer tokens of a private site. The first one signs; all are accepted. */
  readonly accessKeys?: readonly AccessKey[];
  /**
   * Whether a miss that no peer stores goes through a parent: if that costs little time, always, or never.
   */
  readonly shield: 'auto' | 'home' | 'off';
  /** `false` disables all prefetching of what a client will request next. See also `prefetchesFromOrigin`. */
  readonly prefetch?: boolean | undefined;
  /**
   * Paths, URLs and patterns of the indexes whose new files are replicated before clients request them. Never empty.
   */
  readonly watch?: readonly string[];
  /** Time between two checks of such an index, real ms. */
  readonly watchInterval?: number;
  /** Whether PoPs fetch purged responses again before clients request them. Default: true. */
  readonly warm?: boolean;
  /** How a PoP uses stored content after a restart or a partition, until it has received all purges. */
  readonly cutOff: 'serve-stale' | 'revalidate';
  /** DNS zone of this site, whose responses depend on the client. */
  readonly zone?: string;
  /** Number of PoPs in a DNS response. Default: 1. */
  readonly dnsPops?: 1 | 2;
  /** The site's own rules. Settings that are written on the site itself form the last one, `SITE_RULE`. */
  readonly rules?: readonly Rule[];
  /** Rules that apply after the site's own. */
  readonly preset?: Preset;
  /** Never empty. */
  readonly folders?: readonly Folder[];
  readonly trial?: ShadowRules;
  /** Whether a few hits are compared with the origin. Default: true. */
  readonly spotChecks?: boolean;
}

/** The rules of a site that have `trial = true`. They serve no client. */
export interface ShadowRules {
  readonly rules: readonly Rule[];
  /** The place of each among all rules of the site, ascending. */
  readonly positions: readonly number[];
  /** A preset in shadow mode, and the `normalise` that the site would have with it. */
  readonly preset?: Preset;
  readonly normalise?: Normalization;
}

export type AccessKey = SharedAccessKey | PublicAccessKey;

/** An Ed25519 key with which PoPs can check access, but not create it. */
export interface PublicAccessKey extends Pick<SharedAccessKey, 'id'> {
  /** 32 raw bytes. */
  readonly publicKey: Uint8Array;
}

/** A secret shared by the PoPs and the service that authorizes clients. */
export interface SharedAccessKey {
  /** 1 to 32 letters, digits, dots, underscores and hyphens. Part of signed URLs and tokens. */
  readonly id: string;
  /** 32 to 64 bytes. */
  readonly secret: Uint8Array;
}

/** How a URL becomes a canonical key. */
export interface Normalization {
  /** Query parameters to remove. A final `*` matches a prefix (`utm_*`). */
  readonly dropParameters: readonly string[];
  /** Whether the remaining parameters are sorted by name. */
  readonly sortParameters: boolean;
  /** Whether to remove the whole query. */
  readonly ignoreQuery: boolean;
}

/** Round trip from clients of `region` to the PoP `name` in `popRegion`, ms. */
export function distanceMs(
  charter: Pick<Charter, 'distances'>,
  region: string,
  name: string,
  popRegion: string,
): number {
  const row = charter.distances[region];
  return row?.[name] ?? row?.[popRegion] ?? (region === popRegion ? LOCAL_DISTANCE_MS : UNKNOWN_DISTANCE_MS);
}

/** Whether a PoP may store a site's content and know its URLs. */
export const siteAllows = (site: Site, popName: string): boolean =>
  site.allow.includes('*') || site.allow.includes(popName);

/**
 * Whether PoPs may ask the origin for URLs that only content has named. Such a URL may work once, or its file may be half
 * written, so the operator must opt in. Otherwise PoPs prefetch only what another PoP stores. `folder` is that of the URL.
 */
export const prefetchesFromOrigin = (
  site: Pick<Site, 'prefetch' | 'preset'>,
  folder: { readonly preset?: unknown } | undefined,
): boolean => site.prefetch ?? (folder ?? site).preset !== undefined;
