import type { Normalization, Site } from '../cluster/charter/charter.ts';
import type { Rule } from '../cluster/charter/rule.ts';
import type { ResourceKey, SiteId } from '../core/ids.ts';
import { hash32 } from '../core/math/rendezvous.ts';
import type { Replica } from '../core/replica.ts';
import { sliceOf } from '../core/slices.ts';
import { requestedTarget } from './key.ts';
import { keyingOf, queryRulesOf } from './keying.ts';
import { routesOf } from './origins.ts';

// A stored response depends on two things that its config hash leaves out: the site's own origin, and the rule that
// turns URLs into cache keys. Purging the site whenever one of them changes would empty the cache for good. Instead,
// each PoP remembers the periods in which they stayed the same, and the time at which it got a response is its stamp.
//
// A site moves to a wrong origin at noon, and back at 12:05. In between, the responses of the morning are set aside:
// they need revalidation. Afterwards they are hits again, and those of the five minutes are set aside.
//
// - Origins continue each other if their lists overlap, so a move by way of a list with both keeps the cache.
// - A new key rule leaves all responses valid. While it drops `x`, however, a purge of /a?x=1 names the key /a. So a
//   response also answers to the purges of its *aliases*: the keys that its URL has had in later periods.
// - Only this PoP's clock counts. A replica from a peer belongs to the period in which it arrived, because a peer offers
//   nothing that it has set aside. Around a move, the peer may have another charter, so such a replica belongs to none.

/** Maximum number of periods of a site. Responses from before them need revalidation. */
const PERIODS_MAX = 16;
/** Time within which connected PoPs all take a charter, real ms. */
const SPREAD_MS = 3_000;
/** Number of parameters of which each combination is an alias, if a key rule is unknown. */
const COMBINED_MAX = 4;
/** The lineage of responses whose origin is no longer known. */
export const UNKNOWN_LINEAGE = -1;

/** Unix ms on both clocks. */
export interface Instant {
  readonly real: number;
  readonly demand: number;
}

export interface Period {
  /** Absent for the current one. */
  readonly until?: Instant | undefined;
  /** See `originHashesOf`. */
  readonly origins: readonly number[];
  /** Equal for periods whose origins continue each other. */
  readonly lineage: number;
  /** Hash of the site's secret. Purges under another one cannot be matched. */
  readonly secret: number;
  readonly normalise: Normalization;
  /** See `queryRulesOf`. */
  readonly rules: readonly Rule[];
}

export interface SiteHistory {
  /** Oldest first. */
  readonly periods: readonly Period[];
  /** Version of the last charter. */
  readonly version: number;
  /** When this PoP has last skipped a version, whose key rule it therefore does not know. */
  readonly skippedAt?: Instant | undefined;
}

export type Stamped = Pick<Replica, 'site' | 'key' | 'provenance'> & Partial<Pick<Replica, 'requestedAt'>>;

/** Returns a number for each origin of a site, together with the host name that it gets. */
export function originHashesOf(site: Site): number[] {
  const [{ origin, originHost = '' }] = routesOf(site);
  return origin.map((url) =>
    hash32(JSON.stringify([(URL.parse(url)?.href ?? url).replace(/\/+$/, ''), originHost])),
  );
}

/** Returns the period that begins when `site` follows the `earlier` ones. */
export function periodOf(site: Site, earlier: readonly Period[] = []): Period {
  const origins = originHashesOf(site);
  const continued = earlier.findLast((period) => period.origins.some((one) => origins.includes(one)));
  const lineage = continued?.lineage ?? 1 + Math.max(0, ...earlier.map((period) => period.lineage));
  const { normalise } = site;
  return { origins, lineage, secret: hash32(site.secret.join()), normalise, rules: queryRulesOf(site) };
}

/** Returns a text that is equal for periods with the same cache keys. */
export const keyRuleOf = ({
  normalise: { dropParameters, sortParameters, ignoreQuery },
  rules,
}: Period): string => JSON.stringify([dropParameters.toSorted(), sortParameters, ignoreQuery, rules]);

function continued(history: SiteHistory | undefined, site: Site, version: number, now: Instant): SiteHistory {
  const next = periodOf(site, history?.periods);
  const last = history?.periods.at(-1);
  if (!history || !last) return { periods: [next], version };
  const isSame =
    last.lineage === next.lineage && last.secret === next.secret && keyRuleOf(last) === keyRuleOf(next);
  const periods = [...history.periods.slice(0, -1), ...(isSame ? [] : [{ ...last, until: now }]), next];
  if (periods.length > PERIODS_MAX)
    periods.splice(0, 2, { ...periods[1]!, origins: [], lineage: UNKNOWN_LINEAGE });
  return { periods, version, skippedAt: version > history.version + 1 ? now : history.skippedAt };
}

const isBefore = ({ requestedAt, provenance }: Stamped, end: Instant | undefined): boolean =>
  end !== undefined &&
  requestedAt !== undefined &&
  requestedAt <= end.demand &&
  (provenance?.acceptedAt ?? 0) <= end.real;

/** The periods of all sites at one PoP. Those of a removed site stay, in case it returns. */
export class SitePeriods {
  readonly #histories: Map<SiteId, SiteHistory>;

  constructor(histories: Iterable<readonly [SiteId, SiteHistory]> = []) {
    this.#histories = new Map(histories);
  }

  copy(): SitePeriods {
    return new SitePeriods(this.#histories);
  }

  /** Notes that a charter is in effect from `now` on. Returns the histories to save. */
  follow(sites: readonly Site[], version: number, now: Instant): [SiteId, SiteHistory][] {
    return sites.flatMap((site): [SiteId, SiteHistory][] => {
      const before = this.#histories.get(site.id);
      const after = continued(before, site, version, now);
      this.#histories.set(site.id, after);
      return JSON.stringify(before) === JSON.stringify(after) ? [] : [[site.id, after]];
    });
  }

  /** Whether a response needs revalidation. A slice never does, because its head names its version. */
  isSetAside(response: Stamped): boolean {
    const periods = this.#histories.get(response.site)?.periods;
    if (!periods || periods.length === 1 || sliceOf(response.key)) return false;
    const { lineage, secret } = periods.at(-1)!;
    const since = periods.filter(({ until }) => !until || isBefore(response, until));
    if (since[0]?.lineage !== lineage || since.slice(1).some((later) => later.secret !== secret)) return true;
    const { provenance } = response;
    return periods.some(
      ({ until, lineage: own }, at) =>
        until !== undefined &&
        own !== periods[at + 1]?.lineage &&
        provenance !== undefined &&
        provenance.acceptedAt > until.real - SPREAD_MS &&
        isBefore(response, { real: until.real + SPREAD_MS, demand: until.demand + SPREAD_MS }),
    );
  }

  /** Returns the other keys that the URL of a response has had since it was stored. */
  aliasesOf(response: Stamped): ResourceKey[] {
    const history = this.#histories.get(response.site);
    if (!history || (history.periods.length === 1 && !history.skippedAt)) return [];
    const key = sliceOf(response.key)?.file.key ?? response.key;
    if (!key.includes('?')) return [];
    const { periods, skippedAt } = history;
    const later = periods.filter((_, at) => isBefore(response, periods[at - 1]?.until));
    const aliases = [
      ...later.map((period) => keyIn(period, key)),
      ...(isBefore(response, skippedAt) ? withFewerParameters(key) : []),
    ];
    return [...new Set(aliases)].filter((alias) => alias !== key);
  }
}

function keyIn(period: Period, key: ResourceKey): ResourceKey {
  const slash = key.indexOf('/');
  try {
    return requestedTarget(key.slice(0, slash), key.slice(slash), keyingOf(period)).key;
  } catch {
    // No purge can name a URL that is refused.
    return key;
  }
}

function withFewerParameters(key: ResourceKey): ResourceKey[] {
  const mark = key.indexOf('?');
  const parameters = key.slice(mark + 1).split('&');
  return Array.from({ length: 2 ** Math.min(COMBINED_MAX, parameters.length) }, (_, mask) =>
    parameters.filter((_, at) => mask & (1 << Math.min(at, COMBINED_MAX - 1))),
  )
    .flatMap((kept) => [kept.join('&'), kept.toSorted().join('&')])
    .map((query) => (key.slice(0, mark) + (query && `?${query}`)) as ResourceKey);
}
