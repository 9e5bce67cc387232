import type { Normalization, Site } from '../cluster/charter/charter.ts';
import type { Rule } from '../cluster/charter/rule.ts';
import type { ResourceKey, SiteId } from '../core/ids.ts';
import { hash32 } from '../core/math/rendezvous.ts';
import type { Replica } from '../core/replica.ts';
import { sliceOf } from '../core/slices.ts';
import { effectiveRulesOfKey, rulesOf } from './effective-rules.ts';
import { folderOfKey } from './folders.ts';
import { requestedTarget } from './key.ts';
import { keyingOf, queryRulesOf } from './keying.ts';
import { routesOf } from './origins.ts';
import { Sites } from './sites.ts';

// A stored response depends on things that its config hash leaves out: the site's own origin, the address that the origin
// is told, and the rule that turns URLs into cache keys. Purging the site whenever one of them changes would empty the
// cache for good. Instead, each PoP remembers the periods in which they stayed the same, and the time at which it got a
// response is its stamp.
//
// A site moves to a wrong origin at noon, and back at 12:05. In between, the responses of the morning are set aside:
// they are fetched again. Afterwards they are hits again, and those of the five minutes are set aside.
//
// - Origins continue each other if their lists overlap, so a move by way of a list with both keeps the cache. A
//   return to an earlier origin takes that back, or a wrong origin would last if it has the same spare as the right one.
// - The origin of a folder is in the config hash, so a move of the site leaves its folders alone.
// - An origin that is not told the client's address may send what only the PoP's network may see. Such a response is set
//   aside once the address is stated again.
// - While another site has a host, purges of its URLs name that site. So the host returns without its responses.
// - A new key rule leaves all responses valid. While it drops `x`, however, a purge of /a?x=1 names the key /a. So a
//   response also answers to the purges of its *aliases*: the keys that its URL has had in later periods.
// - Only this PoP's clock counts. A replica from a peer belongs to the period in which it arrived, because a peer offers
//   nothing that it has set aside. Around a move, the peer may have another charter, so such a replica belongs to none.

/** Maximum number of periods of a site. Responses from before them need revalidation. */
const PERIODS_MAX = 16;
/** Time within which connected PoPs all take a charter, real ms. */
export const SPREAD_MS = 3_000;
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
  /** The rules that set `clientAddress`, and nothing else of them. */
  readonly addressing?: { readonly rules: readonly Rule[] } | undefined;
  readonly ownAddress?: Site['ownAddress'];
}

export interface SiteHistory {
  /** Oldest first. */
  readonly periods: readonly Period[];
  /** Version of the last charter. */
  readonly version: number;
  /** When this PoP has last skipped a version, whose key rule it therefore does not know. */
  readonly skippedAt?: Instant | undefined;
  /** The hosts that this site was the last to serve, with the time at which it took each from another. */
  readonly hosts?: readonly { readonly name: string; readonly takenAt?: Instant | undefined }[] | undefined;
}

export type Stamped = Pick<Replica, 'site' | 'key' | 'provenance'> & Partial<Pick<Replica, 'requestedAt'>>;

/** Returns a number for each origin of a site, together with the host name that it gets. */
export function originHashesOf(site: Site): number[] {
  const [{ origin, originHost = '' }] = routesOf(site);
  return (origin.length > 0 ? origin : [site.origin]).map((url) =>
    hash32(JSON.stringify([(URL.parse(url)?.href ?? url).replace(/\/+$/, ''), originHost])),
  );
}

/** Returns the period that begins when `site` follows the `earlier` ones. */
export function periodOf(site: Site, earlier: readonly Period[] = []): Period {
  const origins = originHashesOf(site);
  const continued = earlier.findLast((period) => period.origins.some((one) => origins.includes(one)));
  const lineage = continued?.lineage ?? 1 + Math.max(0, ...earlier.map((period) => period.lineage));
  const { normalise, ownAddress } = site;
  const secret = hash32(site.secret.join());
  return {
    origins,
    lineage,
    secret,
    normalise,
    rules: queryRulesOf(site),
    addressing: addressingOf(site),
    ownAddress,
  };
}

function addressingOf(site: Site): Period['addressing'] {
  const rules = rulesOf(site)
    .filter(({ clientAddress }) => clientAddress !== undefined)
    .map(({ host, path, ignoreCase, clientAddress }) => ({
      name: 'address',
      ...(host && { host }),
      ...(path && { path }),
      ...(ignoreCase && { ignoreCase }),
      clientAddress,
    }));
  return rules.some(({ clientAddress }) => clientAddress !== true) ? { rules } : undefined;
}

/** Returns a number that is equal for versions of a site that ask the same origins, and tell them the same address. */
export const wayOf = (site: Site): number =>
  hash32(JSON.stringify([originHashesOf(site), addressingOf(site), site.ownAddress]));

export const asksAlike = (a: Site, b: Site): boolean => a === b || wayOf(a) === wayOf(b);

const statesAddress = ({ addressing }: Period, key: ResourceKey): boolean =>
  !addressing || (effectiveRulesOfKey(addressing, key).settings.clientAddress ?? true) === true;

/** Whether the origin may have taken a request of the period `then` for an insider's, and would not `now`. */
const wasPrivileged = (then: Period, now: Period, key: ResourceKey): boolean =>
  (!statesAddress(then, key) || (then.ownAddress !== undefined && then.ownAddress !== now.ownAddress)) &&
  statesAddress(now, key);

/** Returns a text that is equal for periods whose responses are treated alike. */
const treatmentIn = ({ lineage, secret, normalise, rules, addressing, ownAddress }: Period): string =>
  JSON.stringify([
    lineage,
    secret,
    normalise.dropParameters.toSorted(),
    normalise.sortParameters,
    normalise.ignoreQuery,
    rules,
    addressing,
    ownAddress,
  ]);

const disowned = (period: Period): Period => ({ ...period, origins: [], lineage: UNKNOWN_LINEAGE });

/** If `next` returns to an earlier first origin, disowns the periods since then whose first origin it drops. */
function withoutDetour(periods: readonly Period[], { origins, lineage }: Period): Period[] {
  const left = periods.findLastIndex((period) => period.origins[0] === origins[0]);
  const listed = periods.slice(left + 1).map((period) => period.origins.includes(origins[0]!));
  // An origin that has left the list and was added again is the target of an ordinary move.
  if (left < 0 || (listed.at(-1) && listed.includes(false))) return [...periods];
  return periods.map((period, at) =>
    at > left && period.lineage === lineage && !origins.includes(period.origins[0]!)
      ? disowned(period)
      : period,
  );
}

function continued(history: SiteHistory | undefined, site: Site, version: number, now: Instant): SiteHistory {
  const next = periodOf(site, history?.periods);
  const last = history?.periods.at(-1);
  if (!history || !last) return { periods: [next], version };
  const isSame = treatmentIn(last) === treatmentIn(next) && last.origins.join() === next.origins.join();
  const earlier = history.periods.slice(0, -1);
  const periods = [...(isSame ? earlier : withoutDetour([...earlier, { ...last, until: now }], next)), next];
  const [oldest, second] = periods;
  if (oldest && second && periods.length > PERIODS_MAX)
    periods.splice(0, 2, treatmentIn(oldest) === treatmentIn(second) ? second : disowned(second));
  return { periods, version, skippedAt: version > history.version + 1 ? now : history.skippedAt };
}

/** Returns the `hosts` of each site's history under a new charter. */
function hostsUnder(sites: readonly Site[], histories: ReadonlyMap<SiteId, SiteHistory>, now: Instant) {
  const known = new Map(
    [...histories].flatMap(([site, { hosts = [] }]) =>
      hosts.map((host) => [host.name, { site, ...host }] as const),
    ),
  );
  const serving = new Sites({ sites });
  const names = new Set([...known.keys(), ...sites.flatMap(({ hosts }) => hosts)]);
  const hosts = [...names].map((name) => {
    const last = known.get(name) ?? known.get('*');
    const site = serving.ofHost(name)?.id ?? last?.site;
    return { site, name, takenAt: last && last.site !== site ? now : last?.takenAt };
  });
  return Map.groupBy(hosts, ({ site }) => site);
}

function wasTakenSince(response: Stamped, { hosts = [] }: SiteHistory): boolean {
  if (!hosts.some(({ takenAt }) => isBefore(response, takenAt))) return false;
  const own = response.key.replace(/(?::\d+)?\/.*/s, '');
  const host = hosts.find(({ name }) => name === own) ?? hosts.find(({ name }) => name === '*');
  return isBefore(response, host?.takenAt);
}

const isBefore = ({ requestedAt, provenance }: Stamped, end: Instant | undefined): boolean =>
  end !== undefined &&
  requestedAt !== undefined &&
  requestedAt <= end.demand &&
  (provenance?.acceptedAt ?? 0) <= end.real;

/** The periods of all sites at one PoP. Those of a removed site stay, in case it returns. */
export class SitePeriods {
  readonly #histories: Map<SiteId, SiteHistory>;
  #sites = new Map<SiteId, Site>();

  constructor(histories: Iterable<readonly [SiteId, SiteHistory]> = []) {
    this.#histories = new Map(histories);
  }

  copy(): SitePeriods {
    const copy = new SitePeriods(this.#histories);
    copy.#sites = this.#sites;
    return copy;
  }

  /** Notes that a charter is in effect from `now` on. Returns the histories to save. */
  follow(sites: readonly Site[], version: number, now: Instant): [SiteId, SiteHistory][] {
    const before = new Map(this.#histories);
    this.#sites = new Map(sites.map((site) => [site.id, site]));
    const hostsOf = hostsUnder(sites, before, now);
    for (const site of sites)
      this.#histories.set(site.id, continued(before.get(site.id), site, version, now));
    for (const [id, history] of this.#histories)
      this.#histories.set(id, { ...history, hosts: hostsOf.get(id)?.map(({ site: _, ...host }) => host) });
    return [...this.#histories].filter(
      ([id, after]) => JSON.stringify(before.get(id)) !== JSON.stringify(after),
    );
  }

  /** Whether a change is dated after `now`, so that new responses count as older than it. */
  changesAfter(now: Instant): boolean {
    return [...this.#histories.values()].some(({ periods, skippedAt, hosts = [] }) =>
      [skippedAt, ...periods.map(({ until }) => until), ...hosts.map(({ takenAt }) => takenAt)].some(
        (at) => at !== undefined && (at.real > now.real || at.demand > now.demand),
      ),
    );
  }

  /** Whether `setBack` would make a response pass for a newer one. It must be deleted first. */
  wouldReturn(response: Stamped, now: Instant): boolean {
    return !isBefore(response, now) && (this.isSetAside(response) || this.aliasesOf(response).length > 0);
  }

  /** Moves all later changes to `now`. Returns the histories to save. */
  setBack(now: Instant): [SiteId, SiteHistory][] {
    const past = (at: Instant | undefined) =>
      at && { real: Math.min(at.real, now.real), demand: Math.min(at.demand, now.demand) };
    for (const [site, history] of this.#histories)
      this.#histories.set(site, {
        ...history,
        periods: history.periods.map((period) => ({ ...period, until: past(period.until) })),
        skippedAt: past(history.skippedAt),
        hosts: history.hosts?.map(({ name, takenAt }) => ({ name, takenAt: past(takenAt) })),
      });
    return [...this.#histories];
  }

  /** Whether a response must be fetched again. So must a slice, because another origin may have the same validator. */
  isSetAside(response: Stamped): boolean {
    const history = this.#histories.get(response.site);
    if (!history) return false;
    const { periods } = history;
    const { key, provenance } = response;
    if (wasTakenSince(response, history)) return true;
    if (periods.length === 1) return false;
    const current = periods.at(-1)!;
    const { lineage, secret } = current;
    const since = periods.filter(({ until }) => !until || isBefore(response, until));
    const isInFolder = folderOfKey(this.#sites.get(response.site) ?? {}, key) !== undefined;
    const [first = current, ...later] = since;
    const hasMoved = isInFolder ? first.lineage === UNKNOWN_LINEAGE : first.lineage !== lineage;
    if (hasMoved || later.some((one) => one.secret !== secret) || wasPrivileged(first, current, key))
      return true;
    return periods.some(
      ({ until, lineage: own }, at) =>
        until !== undefined &&
        provenance !== undefined &&
        provenance.acceptedAt > until.real - SPREAD_MS &&
        isBefore(response, { real: until.real + SPREAD_MS, demand: until.demand + SPREAD_MS }) &&
        ((!isInFolder && own !== periods[at + 1]?.lineage) ||
          periods.slice(at, at + 2).some((one) => wasPrivileged(one, current, key))),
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
