import type { SiteId } from '../ids.ts';
import { Evidence, type Fingerprint } from './evidence.ts';
import { type PathPattern, patternOf, printPattern } from './path-pattern.ts';
import { isAvoidable, type Reason } from './reasons.ts';
import { type FieldReader, type Software, softwareOf } from './software.ts';

/** Time after which the record of a site starts again, and for which the previous one is still shown, ms. */
const RECORD_MS = 3_600_000;
const OVERLAP_MS = 600_000;
/** Maximum number of groups with a pattern, of one site and of all. Further waits share one group for each reason. */
const SITE_GROUPS_MAX = 128;
const GROUPS_MAX = 1_024;

/** A request that waits for the origin, at the time when the head of its response is known. */
export interface Wait {
  readonly site: SiteId;
  /** Canonical key: `host/path?query`. */
  readonly key: string;
  readonly reason: Reason;
  readonly status: number;
  readonly hasCookie: boolean;
  /** Whether it shares the fetch of another request, which is then no repeated fetch. */
  readonly isCollapsed: boolean;
  readonly userAgent: string;
  readonly field: FieldReader;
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
  withCookies: number;
}

/** The requests of one site since `since`, monotonic ms. */
export interface SiteRecord {
  readonly since: number;
  /** All requests, hits included. */
  requests: number;
  readonly groups: Map<string, Group>;
}

/** The entry of one wait. */
export interface Entry {
  /** Receives the fingerprint of the whole body. Undefined if it is not needed. */
  readonly compare: ((content: Fingerprint) => void) | undefined;
  /** `requests` is the number of similar waits for which this one stands; 1 by default. */
  finish(waitMs: number, bytes: number, requests?: number): void;
}

/** Records why the requests of each site wait for the origin, in bounded memory and without their URLs. */
export class WaitLedger {
  readonly #current = new Map<SiteId, SiteRecord>();
  readonly #previous = new Map<SiteId, SiteRecord>();
  #groups = 0;

  /** Counts requests, whether or not they waited. */
  count(site: SiteId, requests: number, now: number): void {
    this.#recordOf(site, now).requests += requests;
  }

  open({ site, key, reason, status, hasCookie, isCollapsed, userAgent, field }: Wait, now: number): Entry {
    const mark = key.indexOf('?');
    const path = key.slice(key.indexOf('/'), mark < 0 ? key.length : mark);
    const group = this.#groupOf(this.#recordOf(site, now), reason, path);
    const isComparable =
      reason === 'no-lifetime' && status === 200 && !hasCookie && !isCollapsed && group.pattern;
    const software = status < 300 ? softwareOf(path, field, userAgent) : undefined;
    return {
      compare: isComparable ? group.evidence.sample(`${field('content-encoding')} ${key}`, now) : undefined,
      finish(waitMs, bytes, requests = 1) {
        group.requests += requests;
        group.waitMs += requests * waitMs;
        group.bytes += requests * bytes;
        if (hasCookie) group.withCookies += requests;
        if (software) group.signs.set(software, (group.signs.get(software) ?? 0) + requests);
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
    const record = { since: now, requests: 0, groups: new Map() };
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
      requests: 0,
      waitMs: 0,
      bytes: 0,
      withCookies: 0,
    };
    groups.set(idOf(pattern), group);
    this.#groups += 1;
    return group;
  }
}
