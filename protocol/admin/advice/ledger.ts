import type { SiteId } from '../../core/ids.ts';
import { UNKEYED_FIELD } from '../../core/replica.ts';
import { Evidence, NO_COOKIES, type ObservedContent } from './evidence.ts';
import { isPlain, type PathPattern, patternOf, printPattern } from './path-pattern.ts';
import { isAvoidable, type Reason } from './reasons.ts';
import {
  isFile,
  kindOf,
  reveals,
  type Seen,
  type Software,
  softwareOf,
  TRAIT_NAMES,
  type Trait,
} from './software.ts';

/** Time after which the record of a site starts again, and for which the previous one is still shown, ms. */
const RECORD_MS = 3_600_000;
const OVERLAP_MS = 600_000;
/** Maximum number of groups with a pattern, of one site and of all. Further waits share one group for each reason. */
const SITE_GROUPS_MAX = 128;
const GROUPS_MAX = 1_024;
/** Maximum number of names of cookies that the record of a site keeps. */
const COOKIES_MAX = 32;
/** Maximum number of names of unknown request headers that the record of a site keeps. */
const HEADERS_MAX = 32;
/** Maximum number of paths with a matching marker that a group keeps. */
const MATCHED_MAX = 16;
/** A group looks for the software in this many responses, and then in one of every few. */
const SIGNS = { all: 1_000, every: 7 };
/** The name in a line of Set-Cookie, if it stands only for itself in a rule. */
const COOKIE_NAME = /^[\w.-]{1,64}(?==)/gm;

/** A request that waits for the origin, at the time when the head of its response is known. */
export interface Wait extends Omit<Seen, 'path'> {
  readonly site: SiteId;
  /** Canonical key: `host/path?query`. */
  readonly key: string;
  readonly reason: Reason;
  /** Hash of the request's cookies, or `NO_COOKIES`. */
  readonly cookies: number;
  /** Whether it shares the fetch of another request, which is then no repeated fetch. */
  readonly isCollapsed: boolean;
  /** Set if the URL was fetched again without cookies, and compared with its first response. */
  readonly marker?: 'matched' | 'differed' | undefined;
}

export interface Cost {
  requests: number;
  /** Sum of the times to the first byte, real ms. */
  waitMs: number;
  /** Body bytes from the origin. */
  bytes: number;
}

/** The waits with one reason and similar paths. */
export interface Group extends Cost {
  readonly reason: Reason;
  /** Undefined if the paths have nothing in common. */
  readonly pattern: PathPattern | undefined;
  readonly evidence: Evidence;
  /** Successful responses by the software that they reveal. */
  readonly signs: Map<Software, number>;
  successes: number;
  withCookies: number;
  /** Some of the files that were the same without cookies, and whether any response was not. */
  readonly markers: { readonly matched: Set<string>; hasDiffered: boolean };
}

/** The requests of one site since `since`, monotonic ms. */
export interface SiteRecord {
  readonly since: number;
  /** All requests, hits included. */
  requests: number;
  /** Body bytes for clients, and those of them that were not stored because they had no lifetime. */
  bytes: number;
  bytesWithoutLifetime: number;
  /** Second fetches of files that were the same without cookies. */
  cookieRefetches: number;
  readonly groups: Map<string, Group>;
  /** These two also cover the time before `since`, because a login or a write can be rare. */
  readonly traits: Set<Trait>;
  /** Names of the cookies that the origin has set. */
  readonly cookies: Set<string>;
  /** The waits for responses that were stored only for the values of an unknown request header, by its name. */
  readonly headers: Map<string, Cost>;
}

/** The entry of one wait. */
export interface WaitEntry {
  /** Receives the fingerprint of the whole body. Undefined if it is not needed. */
  readonly compare: ((content: ObservedContent) => void) | undefined;
  /** `requests` is the number of similar waits for which this one stands; 1 by default. */
  finish(waitMs: number, bytes: number, requests?: number): void;
}

/** Records why the requests of each site wait for the origin, in bounded memory and without their queries. */
export class WaitLedger {
  readonly #current = new Map<SiteId, SiteRecord>();
  readonly #previous = new Map<SiteId, SiteRecord>();
  #groups = 0;

  /** Counts requests of `bytes` each, whether or not they waited. Returns the record that has them. */
  count(site: SiteId, requests: number, now: number, bytes = 0): SiteRecord {
    const record = this.#recordOf(site, now);
    record.requests += requests;
    record.bytes += requests * bytes;
    return record;
  }

  open(wait: Wait, now: number): WaitEntry {
    const { key, reason, method, status, hasAuthorization, cookies, userAgent, field } = wait;
    const mark = key.indexOf('?');
    const path = key.slice(key.indexOf('/'), mark < 0 ? key.length : mark);
    const seen = { path, method, status, hasAuthorization, userAgent, field };
    const record = this.#recordOf(wait.site, now);
    learn(record, seen);
    const group = this.#groupOf(record, reason, path);
    noteMarker(record, group, wait, seen);
    const weight = status < 300 || status === 304 ? signWeightOf(group) : 0;
    const software = weight > 0 ? signOf(group, seen) : undefined;
    const hasCookie = cookies !== NO_COOKIES;
    const costs = [group, ...unkeyedCosts(record, seen)];
    return {
      compare: sample(group, wait, seen, now),
      finish(waitMs, bytes, requests = 1) {
        for (const cost of costs) {
          cost.requests += requests;
          cost.waitMs += requests * waitMs;
          cost.bytes += requests * bytes;
        }
        if (reason === 'no-lifetime' || reason === 'no-cache')
          record.bytesWithoutLifetime += requests * bytes;
        if (hasCookie) group.withCookies += requests;
        if (software) group.signs.set(software, (group.signs.get(software) ?? 0) + weight * requests);
      },
    };
  }

  /** Returns the recent requests of a site, if it had any. */
  read(site: SiteId, now: number): SiteRecord | undefined {
    if (!this.#current.has(site)) return undefined;
    const current = this.#recordOf(site, now);
    return (now < current.since + OVERLAP_MS && this.#previous.get(site)) || current;
  }

  /** Forgets a site. Call this when it changes, because its record would describe the previous rules. */
  forget(site: SiteId): void {
    this.#groups -= this.#current.get(site)?.groups.size ?? 0;
    this.#current.delete(site);
    this.#previous.delete(site);
  }

  #recordOf(site: SiteId, now: number): SiteRecord {
    const known = this.#current.get(site);
    if (known && now < known.since + RECORD_MS) return known;
    this.forget(site);
    if (known && now < known.since + RECORD_MS + OVERLAP_MS) this.#previous.set(site, known);
    const { traits = new Set<Trait>(), cookies = new Set<string>() } = known ?? {};
    const record = {
      since: now,
      requests: 0,
      bytes: 0,
      bytesWithoutLifetime: 0,
      cookieRefetches: 0,
      groups: new Map(),
      traits,
      cookies,
      headers: new Map(),
    };
    this.#current.set(site, record);
    return record;
  }

  #groupOf({ groups }: SiteRecord, reason: Reason, path: string): Group {
    // Any client can cause errors and first requests, with as many paths as it likes.
    const wanted = isAvoidable(reason) ? patternOf(path) : undefined;
    const idOf = (pattern: PathPattern | undefined) => `${reason} ${pattern && printPattern(pattern)}`;
    const hasRoom = groups.size < SITE_GROUPS_MAX && this.#groups < GROUPS_MAX;
    const pattern = hasRoom ? wanted : undefined;
    const known = groups.get(idOf(wanted)) ?? groups.get(idOf(pattern));
    if (known) return known;
    const group = {
      reason,
      pattern,
      evidence: new Evidence(),
      signs: new Map(),
      successes: 0,
      requests: 0,
      waitMs: 0,
      bytes: 0,
      withCookies: 0,
      markers: { matched: new Set<string>(), hasDiffered: false },
    };
    groups.set(idOf(pattern), group);
    this.#groups += 1;
    return group;
  }
}

/** Counts a successful response, and returns for how many its signs stand. Reading them takes two dozen patterns. */
function signWeightOf(group: Group): number {
  if (++group.successes <= SIGNS.all) return 1;
  return group.successes % SIGNS.every === 0 ? SIGNS.every : 0;
}

/** A repository has more folders than there are groups. Only `static` needs the evidence of a group with a pattern. */
function signOf({ pattern, reason }: Group, seen: Seen): Software | undefined {
  const software = reason === 'bypass' || reason === 'method' ? undefined : softwareOf(seen);
  return software !== 'static' || pattern ? software : undefined;
}

function learn({ traits, cookies }: SiteRecord, seen: Seen): void {
  for (const trait of TRAIT_NAMES) if (!traits.has(trait) && reveals(seen, trait)) traits.add(trait);
  for (const name of seen.field('set-cookie')?.match(COOKIE_NAME) ?? [])
    if (cookies.size < COOKIES_MAX) cookies.add(name);
}

function noteMarker(record: SiteRecord, { markers }: Group, { marker, isCollapsed }: Wait, seen: Seen): void {
  markers.hasDiffered ||= marker === 'differed';
  if (marker !== 'matched' || isCollapsed || !isFile(seen)) return;
  record.cookieRefetches += 1;
  // A substring would keep the whole request in memory.
  if (markers.matched.size < MATCHED_MAX && isPlain(seen.path))
    markers.matched.add(structuredClone(seen.path));
}

function unkeyedCosts({ headers }: SiteRecord, { field }: Seen): Cost[] {
  return (field(UNKEYED_FIELD)?.split(' ') ?? []).flatMap((name) => {
    // Under a rule, cookies count as unknown. They have a reason of their own.
    if (name !== 'cookie' && !headers.has(name) && headers.size < HEADERS_MAX)
      headers.set(name, { requests: 0, waitMs: 0, bytes: 0 });
    return headers.get(name) ?? [];
  });
}

function sample({ pattern, evidence }: Group, wait: Wait, seen: Seen, now: number): WaitEntry['compare'] {
  const { key, reason, status, cookies, isCollapsed, field } = wait;
  if ((reason !== 'no-lifetime' && reason !== 'reload') || status !== 200 || isCollapsed || !pattern)
    return undefined;
  const { path } = seen;
  const kind = kindOf(seen);
  // Signed-in users get other pages than anonymous clients, whose pages can still be shared.
  if (cookies !== NO_COOKIES && kind !== 'asset') return undefined;
  const isNamed = kind && isPlain(path) && !(kind === 'page' && key.includes('?'));
  const subject = isNamed ? { path, kind } : undefined;
  return evidence.sample({ id: `${field('content-encoding')} ${key}`, subject, cookies }, now);
}
