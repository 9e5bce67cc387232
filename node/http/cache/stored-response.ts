import type { Site } from '../../../protocol/charter/charter.ts';
import { type FetchTicket, isParticular, type Replica } from '../../../protocol/replica.ts';
import { isSigned } from '../../../protocol/sites/key.ts';
import { fileOfHead, type SlicedFile } from '../../../protocol/slices.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { formatDate, parseDate } from '../semantics/date.ts';
import { type Fields, firstOf, linesOf, membersOf } from '../semantics/fields.ts';
import { ageValue, type Heuristic, initialAge, type StaleLimits } from '../semantics/freshness.ts';
import { markPrivate } from '../semantics/policy.ts';
import { type SearchVariance, searchVariance } from '../semantics/search-variance.ts';
import { type Rule, termsOf } from '../semantics/terms.ts';
import { suits, variantFor } from '../semantics/variants.ts';
import { isHttpsVariant, preferredLanguage, type RequestLines, variantOf } from '../semantics/vary.ts';

/** Fields that the edge writes itself when it serves a stored response. */
const OWN = new Set(['content-length', 'age', 'connection', 'via', 'cache-status', 'transfer-encoding']);
/** Stored fields that a 304 repeats (RFC 9110 §15.4.5). */
const WITH_304 = new Set([
  'cache-control',
  'content-location',
  'date',
  'etag',
  'expires',
  'vary',
  'last-modified',
]);

/** The settings of a site that shape its stored responses. */
export type SiteSettings = Pick<Site, 'private' | 'shareCookies'>;

/** Returns the rule for a resource. A URL with a credential gets no heuristic lifetime, which could outlast it. */
export const ruleOf = (site: SiteSettings, key: string, heuristic: Heuristic | undefined): Rule => ({
  heuristic: heuristic && !isSigned(key) ? heuristic : undefined,
  sharesCookies: site.shareCookies === true,
});

/** The parsed caching metadata and response heads of a replica, computed once. Times are demand ms. */
export class StoredResponse {
  readonly replica: Replica;
  readonly site: SiteSettings;
  /** Set if the replica is only the head of a file. */
  readonly file: SlicedFile | undefined;
  readonly names: readonly string[];
  /** See `particularPart`. */
  readonly isParticular: boolean;
  readonly lifetimeMs: number;
  readonly limits: StaleLimits;
  /** Time at which the age of the response was 0. */
  readonly bornAt: number;
  readonly contentType: string | undefined;
  /** Content-Language in lower case, if it names one language and the response varies only by Accept-Language. */
  readonly language: string | undefined;
  /** Whether all clients get a cookie with the response. */
  readonly setsCookie: boolean;
  /** The rule from No-Vary-Search. */
  readonly variance: SearchVariance | undefined;
  readonly via: string;
  readonly upstreamStatus: string | undefined;
  /** Time of the last use on this PoP; 0 before the first. */
  usedAt = 0;
  /** Time until which uses do not schedule a refresh. */
  watchedUntil = 0;
  /** Time before which hits cause no prefetches. */
  prefetchAt = 0;
  readonly #fields: string[] = [];
  readonly #short: string[] = [];
  #stamped: string[] | undefined;
  #stampedAge = -1;

  constructor(replica: Replica, heuristic: Heuristic | undefined, via: string, site: SiteSettings) {
    this.replica = replica;
    this.site = site;
    this.file = fileOfHead(replica);
    this.isParticular = isParticular(replica.variant);
    const { headers } = replica;
    const terms = termsOf(this, ruleOf(site, replica.key, heuristic), replica.receivedAt);
    this.names = terms.names;
    this.lifetimeMs = terms.lifetimeMs;
    this.limits = terms.limits;
    this.bornAt = replica.receivedAt - ageValue(headers) * 1000;
    this.contentType = firstOf(headers, 'content-type');
    const languages = membersOf(linesOf(headers, 'content-language'));
    const negotiated = this.names.length === 1 && this.names[0] === 'accept-language';
    this.language = negotiated && languages.length === 1 ? languages[0]?.toLowerCase() : undefined;
    this.setsCookie = firstOf(headers, 'set-cookie') !== undefined && !terms.omit.includes('set-cookie');
    this.variance = searchVariance(headers);
    this.upstreamStatus = firstOf(headers, 'cache-status');
    const upstreamVia = firstOf(headers, 'via');
    this.via = upstreamVia === undefined ? via : `${upstreamVia}, ${via}`;
    for (const [name, value] of site.private ? markPrivate(headers) : headers) {
      if (OWN.has(name) || terms.omit.includes(name)) continue;
      this.#fields.push(name, value);
      if (WITH_304.has(name)) this.#short.push(name, value);
    }
  }

  /**
   * Whether the response matches a request (RFC 9111 §4.1). Either all headers named by Vary match, or the response is
   * in the client's preferred language, which the origin would also choose.
   */
  selectedBy(lines: RequestLines): boolean {
    if (this.isParticular) return variantFor(lines, this, this.names) === this.replica.variant;
    return this.#matches(lines) && suits(lines, this, this.names);
  }

  #matches(lines: RequestLines): boolean {
    const variant = variantOf(this.names, lines);
    if (variant === this.replica.variant) return true;
    return (
      this.language !== undefined &&
      preferredLanguage(lines('accept-language')) === this.language &&
      isHttpsVariant(variant) === isHttpsVariant(this.replica.variant)
    );
  }

  /** Whether the response saves other clients a request to the origin, on any PoP. */
  get isReusable(): boolean {
    return this.lifetimeMs > 0 && !this.isParticular && !this.setsCookie;
  }

  get bodyId(): string {
    return bodyIdOf(this.file, this.replica.content);
  }

  /** Status of the complete response. */
  get status(): number {
    return this.file ? 200 : this.replica.status;
  }

  get headers(): Fields {
    return this.replica.headers;
  }

  ageMs(now: number): number {
    return Math.max(0, now - this.bornAt);
  }

  fresh(now: number): boolean {
    return this.lifetimeMs > this.ageMs(now);
  }

  /** Returns the time since the response expired; negative while it is fresh. */
  stalenessMs(now: number): number {
    return this.ageMs(now) - this.lifetimeMs;
  }

  /** Whether the response may be served while the origin fails (RFC 5861 §4, RFC 9111 §4.2.4). */
  allowsStaleIfError(now: number, defaultSeconds: number): boolean {
    const { forbidden, ifError } = this.limits;
    const seconds = ifError ?? (forbidden ? undefined : defaultSeconds);
    return seconds !== undefined && this.stalenessMs(now) <= seconds * 1000;
  }

  /** Returns the fields for a fresh hit with the complete body. Requests share the array, so do not modify it. */
  freshHead(now: number, pop: string): string[] {
    const age = Math.floor(this.ageMs(now) / 1000);
    if (this.#stamped && age === this.#stampedAge) return this.#stamped;
    const ttl = Math.floor(this.lifetimeMs / 1000) - age;
    const head = this.head(age, `${pop}; hit; ttl=${ttl}`);
    if (this.replica.status !== 204) head.push('content-length', String(this.replica.size));
    this.#stamped = head;
    this.#stampedAge = age;
    return head;
  }

  /** Returns the fields of a 304 for a fresh hit. */
  freshShortHead(now: number, pop: string): string[] {
    const age = Math.floor(this.ageMs(now) / 1000);
    return this.shortHead(age, `${pop}; hit; ttl=${Math.floor(this.lifetimeMs / 1000) - age}`);
  }

  /** Returns the stored fields plus Age, Via and Cache-Status, without Content-Length. */
  head(ageSeconds: number, cacheStatus: string): string[] {
    const status = this.upstreamStatus === undefined ? cacheStatus : `${this.upstreamStatus}, ${cacheStatus}`;
    return [...this.#fields, 'age', String(ageSeconds), 'via', this.via, 'cache-status', status];
  }

  /** Returns the fields of a 304. */
  shortHead(ageSeconds: number, cacheStatus: string): string[] {
    return [...this.#short, 'age', String(ageSeconds), 'via', this.via, 'cache-status', cacheStatus];
  }
}

/** Names a complete body. The content of a head cannot, because it also depends on the variant. */
export const bodyIdOf = (file: SlicedFile | undefined, content: string): string =>
  file ? `${file.size} ${file.validator}` : content;

/** The age of a response and the limits on its reuse. */
export type Aged = Pick<StoredResponse, 'bornAt' | 'lifetimeMs' | 'limits'>;

/** An origin response with the ticket and times of its request. */
export interface Fetched {
  readonly ticket: FetchTicket;
  readonly response: OriginResponse;
  /** Demand ms. */
  readonly requestedAt: number;
  readonly receivedAt: number;
}

/**
 * Returns the fields to store, without Content-Length and those in `omit`. Replaces a missing or invalid Date. Sets Age
 * to the corrected initial age, so that later ages depend only on the demand clock.
 */
export function storedFields(
  response: OriginResponse,
  omit: readonly string[],
): [name: string, value: string][] {
  const fields: [string, string][] = [];
  const date = parseDate(firstOf(response.headers, 'date') ?? '', response.receivedAt);
  for (const [name, value] of response.headers) {
    if (name === 'age' || name === 'content-length' || omit.includes(name)) continue;
    if (name === 'date' && date === undefined) continue;
    fields.push([name, value]);
  }
  if (date === undefined) fields.push(['date', formatDate(response.receivedAt)]);
  const age = initialAge(response.headers, response.requestedAt, response.receivedAt);
  if (age > 0) fields.push(['age', String(age)]);
  return fields;
}
