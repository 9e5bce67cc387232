import { createHash } from 'node:crypto';
import { type Site, siteAllows } from '../../cluster/charter/charter.ts';
import { isAbsurdVersion } from '../../core/clock-steps.ts';
import type { PopId, RegionId, ResourceKey, SiteId } from '../../core/ids.ts';

/** Number of files in a page, the unit in which a list is sent, stored and checked. */
export const PAGE_FILES = 256;
/** Maximum number of preloads that a PoP knows, including those that have ended within the last day. */
export const PRELOADS_MAX = 1_024;
export const DAY_MS = 86_400_000;
/** Maximum time until the deadline, and from then until the end, ms. */
export const SPAN_MAX_MS = 365 * DAY_MS;

export interface ListedFile {
  readonly key: ResourceKey;
  /** The scheme of the clients, which selects a variant. */
  readonly isHttps: boolean;
  /** Hash that the content must have, in hex; see `HASH`. */
  readonly hash: string | undefined;
  /** The request headers of the clients, where they differ from those of browsers. */
  readonly accept: string | undefined;
  readonly acceptEncoding: string | undefined;
}

/** An MD5, SHA-1, SHA-256 or SHA-512. Its length tells which. */
export const HASH = /^(?:[0-9a-f]{32}|[0-9a-f]{40}|[0-9a-f]{64}|[0-9a-f]{128})$/;
export const algorithmOf = ({ length }: string): string =>
  ({ 32: 'md5', 40: 'sha1' })[length] ?? `sha${4 * length}`;

/**
 * The order to keep a list of files of one site. A list with several sites becomes several of these with one id, because
 * each site allows other PoPs. Times are real Unix ms.
 */
export interface Preload {
  /** See `preloadId`. */
  readonly id: string;
  readonly site: SiteId;
  readonly files: number;
  /** Expected size of all files. */
  readonly bytes: number;
  /** Region of the target PoPs; undefined for all. */
  readonly region: RegionId | undefined;
  /** Deadline. */
  readonly at: number | undefined;
  readonly until: number;
  readonly isCancelled: boolean;
  /** Time of the last change, and the PoP that made it. */
  readonly revision: number;
  readonly issuer: PopId;
  /** Later than `until` of all revisions. Otherwise a PoP that was down could bring back a cancelled preload. */
  readonly forgetAt: number;
}

export type PreloadTerms = Omit<Preload, 'revision' | 'forgetAt'>;

/** Names a preload in memory and on disk. */
export const nameOf = ({ id, site }: Pick<Preload, 'id' | 'site'>): string => `${id}/${site}`;

export const pageCount = ({ files }: Pick<Preload, 'files'>): number => Math.ceil(files / PAGE_FILES);

export const isActive = ({ isCancelled, until }: Preload, now: number): boolean =>
  !isCancelled && now < until;

export const urlOf = ({ key, isHttps }: Pick<ListedFile, 'key' | 'isHttps'>): string =>
  `${isHttps ? 'https' : 'http'}://${key}`;

export const PRELOAD_ID = /^[0-9a-f]{12}$/;

/** Returns 12 hex digits that follow from the files and the region, so that repeating a command changes its preload. */
export function preloadId(files: Iterable<ListedFile>, region: RegionId | undefined): string {
  const hash = createHash('sha256').update(region ?? '');
  for (const file of files) hash.update(`\n${urlOf(file)} ${file.hash ?? ''}`);
  return hash.digest('hex').slice(0, 12);
}

/** Returns the revision that replaces `previous` on all PoPs, even if the clock of its issuer was ahead. */
export function revise(previous: Preload | undefined, terms: PreloadTerms, now: number): Preload {
  const revision = Math.max(now, (previous?.revision ?? 0) + 1);
  const forgetAt = Math.max(revision + (terms.until - now) + DAY_MS, previous?.forgetAt ?? 0);
  return { ...terms, revision, forgetAt };
}

/** Returns a time that is at least as long as a revision was meant to last, whatever the clock of its issuer, ms. */
export const lengthOf = ({ revision, forgetAt }: Preload): number => forgetAt - DAY_MS - revision;

/** Whether a PoP that knows `known` takes `heard` instead. PoPs end with the same revision, whatever the order. */
export function supersedes(heard: Preload, known: Preload | undefined, now: number): boolean {
  const isTimely = !isAbsurdVersion(heard.revision, now) && lengthOf(heard) < 2 * SPAN_MAX_MS + DAY_MS;
  if (!isTimely || heard.forgetAt <= now) return false;
  if (!known) return true;
  // The id stands for the list, so no revision changes these.
  if (heard.files !== known.files || heard.region !== known.region) return false;
  return heard.revision === known.revision ? heard.issuer > known.issuer : heard.revision > known.revision;
}

/** Whether a PoP must hold the files. The other PoPs that the site allows only pass the list on. */
export const isTarget = (
  { region }: Pick<Preload, 'region'>,
  site: Site,
  pop: { readonly name: string; readonly region: RegionId },
): boolean => siteAllows(site, pop.name) && (region ?? pop.region) === pop.region;
