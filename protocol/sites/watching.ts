import type { Site } from '../cluster/charter/charter.ts';
import type { Folder } from '../cluster/charter/folder.ts';
import { attempt } from '../core/attempt.ts';
import type { ResourceKey } from '../core/ids.ts';
import { folderAt, folderOfKey, withFolder, withoutFolder } from './folders.ts';
import { canonicalHost, canonicalTarget } from './key.ts';
import { keyingOf } from './keying.ts';
import { comparablePath, matches, type Pattern, urlPatternOf } from './patterns.ts';

/** Default of `Site.watchInterval`, ms. */
const WATCH_INTERVAL_MS = 60_000;

/** The patterns of one `watch`. */
interface Patterns {
  readonly wanted: readonly Pattern[];
  readonly excepted: readonly Pattern[];
}

/** The `watch` of a site and of its folders, compiled. */
export interface Watching {
  /** Paths that are watched at each host name, with their queries. */
  readonly paths: readonly string[];
  /** The indexes that are watched before any client has come, and whether their clients probably use HTTPS. */
  readonly named: ReadonlyMap<ResourceKey, boolean>;
  /** By folder. The site's own apply outside the folders. */
  readonly patterns: ReadonlyMap<Folder | undefined, Patterns>;
}

const compiled = new WeakMap<Site, Watching>();

export function watchingOf(site: Site): Watching {
  return compiled.getOrInsertComputed(site, () => compile(site));
}

function compile(site: Site): Watching {
  const { folders = [], hosts, httpsRedirect, certificate } = site;
  const named = new Map<ResourceKey, boolean>();
  const patterns = new Map<Folder | undefined, Patterns>();
  const paths: string[] = [];
  const firstHost = hosts.find((host) => host !== '*');
  for (const folder of [undefined, ...folders]) {
    const [wanted, excepted]: [Pattern[], Pattern[]] = [[], []];
    patterns.set(folder, { wanted, excepted });
    for (const entry of (folder ?? site).watch ?? []) {
      const url = URL.parse(entry);
      const isHttps = url ? url.protocol === 'https:' : httpsRedirect === true || certificate !== undefined;
      if (entry.startsWith('!')) excepted.push(urlPatternOf(entry.slice(1)));
      else if (entry.includes('*')) wanted.push(urlPatternOf(entry));
      else {
        const target = url ? url.pathname + url.search : withFolder(folder, entry);
        const key = keyAt(site, url?.host ?? firstHost ?? 'localhost', target);
        if (key && !url) paths.push(pathOf(key));
        if (key && (url || firstHost)) named.set(key, isHttps);
      }
    }
  }
  return { paths, named, patterns };
}

export const hasWatches = ({ watch, folders }: Site): boolean =>
  watch !== undefined || folders?.some((folder) => folder.watch) === true;

/** Returns the time between two checks of an index, real ms. */
export const watchIntervalOf = (site: Site, key: ResourceKey): number =>
  (folderOfKey(site, key) ?? site).watchInterval ?? WATCH_INTERVAL_MS;

export const pathOf = (key: ResourceKey): string => key.slice(key.indexOf('/'));

/** Returns the key that a client's request would have, or undefined if the edge would reject it. */
export function keyAt(site: Site, host: string, target: string): ResourceKey | undefined {
  return attempt(() => canonicalTarget(canonicalHost(host, 0), target, keyingOf(site)).key);
}

function matchesAny(site: Site, path: string, kind: keyof Patterns): boolean {
  const folder = folderAt(site, path);
  const inner = withoutFolder(folder, comparablePath(path));
  return (watchingOf(site).patterns.get(folder)?.[kind] ?? []).some((pattern) => matches(pattern, inner));
}

/** Whether an entry with `!` excepts a path. */
export const isExcepted = (site: Site, path: string): boolean => matchesAny(site, path, 'excepted');

/** Whether a path matches a pattern of `watch`. One with a query never does, because clients can invent queries. */
export const matchesWatch = (site: Site, path: string): boolean =>
  matchesAny(site, path, 'wanted') && !path.includes('?') && !isExcepted(site, path);

/** Whether `watch` spells out a resource. */
export function isNamedInWatch(site: Site, key: ResourceKey): boolean {
  const { paths, named } = watchingOf(site);
  return named.has(key) || paths.includes(pathOf(key));
}

export const isWatched = (site: Site, key: ResourceKey): boolean =>
  isNamedInWatch(site, key) || matchesWatch(site, pathOf(key));
