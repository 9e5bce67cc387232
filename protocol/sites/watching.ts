import type { Site } from '../cluster/charter/charter.ts';
import { attempt } from '../core/attempt.ts';
import type { ResourceKey } from '../core/ids.ts';
import { getOrCreate } from '../core/maps.ts';
import { canonicalHost, canonicalTarget } from './key.ts';
import { keyingOf } from './keying.ts';
import { comparablePath, matches, type Pattern, urlPatternOf } from './patterns.ts';

/** Default of `Site.watchInterval`, ms. */
export const WATCH_INTERVAL_MS = 60_000;

/** `Site.watch`, compiled. */
export interface Watching {
  /** Paths that are watched at each host name, with their queries. */
  readonly paths: readonly string[];
  /** The indexes that are watched before any client has come, and whether their clients probably use HTTPS. */
  readonly named: ReadonlyMap<ResourceKey, boolean>;
  readonly wanted: readonly Pattern[];
  readonly excepted: readonly Pattern[];
}

const compiled = new WeakMap<Site, Watching>();

export function watchingOf(site: Site): Watching {
  return getOrCreate(compiled, site, () => compile(site));
}

function compile(site: Site): Watching {
  const { watch = [], hosts, httpsRedirect, certificate } = site;
  const named = new Map<ResourceKey, boolean>();
  const [paths, wanted, excepted]: [string[], Pattern[], Pattern[]] = [[], [], []];
  const firstHost = hosts.find((host) => host !== '*');
  for (const entry of watch) {
    const url = URL.parse(entry);
    const isHttps = url ? url.protocol === 'https:' : httpsRedirect === true || certificate !== undefined;
    if (entry.startsWith('!')) excepted.push(urlPatternOf(entry.slice(1)));
    else if (entry.includes('*')) wanted.push(urlPatternOf(entry));
    else {
      const key = keyAt(site, url?.host ?? firstHost ?? 'localhost', url ? url.pathname + url.search : entry);
      if (key && !url) paths.push(pathOf(key));
      if (key && (url || firstHost)) named.set(key, isHttps);
    }
  }
  return { paths, named, wanted, excepted };
}

export const pathOf = (key: ResourceKey): string => key.slice(key.indexOf('/'));

/** Returns the key that a client's request would have, or undefined if the edge would reject it. */
export function keyAt(site: Site, host: string, target: string): ResourceKey | undefined {
  return attempt(() => canonicalTarget(canonicalHost(host, 0), target, keyingOf(site)).key);
}

/** Whether an entry with `!` excepts a path. */
export const isExcepted = (site: Site, path: string): boolean =>
  watchingOf(site).excepted.some((pattern) => matches(pattern, comparablePath(path)));

/** Whether a path matches a pattern of `watch`. One with a query never does, because clients can invent queries. */
export const matchesWatch = (site: Site, path: string): boolean =>
  watchingOf(site).wanted.some((pattern) => matches(pattern, comparablePath(path))) &&
  !path.includes('?') &&
  !isExcepted(site, path);

/** Whether `watch` spells out a resource. */
export function isNamedInWatch(site: Site, key: ResourceKey): boolean {
  const { paths, named } = watchingOf(site);
  return named.has(key) || paths.includes(pathOf(key));
}

export const isWatched = (site: Site, key: ResourceKey): boolean =>
  isNamedInWatch(site, key) || matchesWatch(site, pathOf(key));
