import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { memoized } from '../../../protocol/core/memoized.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { unknownPartOf } from '../semantics/variants.ts';
import type { FillRequest, Uncacheable } from './fill.ts';
import { isHitForMiss, PASS_MS, type UrlRecords, VARIANTS_MAX } from './url-records.ts';

// Hit-for-miss, and its extension to similar URLs. Collapsing only delays requests whose responses cannot be reused,
// because they cannot be stored or have no lifetime. Prefetching them only loads the origin.
//
// /api/cart answers 200 with `private`. For the next hour, its requests do not wait for each other. An error has that
// effect for a minute. URLs such as /orders/17 and /orders/18 seldom repeat, so they also count toward a pattern
// (`patternOf`). Two such responses in a row stop prefetches for the pattern, and eight stop collapsing.
//
// - These records are predictions. They never make a response storable, and a reusable response ends hit-for-miss.
// - The errors that clients get do not count against a pattern, because any client can request URLs that do not exist.
// - The response to a request with unknown headers stops collapsing only for requests with the same ones.
// - Reusable responses are recorded too. They lengthen the lock timeout (`lock-timeout.ts`).

const PATTERNS_MAX = 16_384;
/** How long a success that could not be reused is remembered, real ms. Unlike an error, it seldom ends soon. */
const REMEMBER_MS = 3_600_000;
/** Responses in a row that cannot be reused, after which URLs of their pattern are not prefetched, and not collapsed. */
const STREAK = { noPrefetch: 2, noCollapsing: 8 };
/** Value of the streak after a reusable response, so that a pattern with both kinds of responses stays collapsed. */
const CREDIT = -64;
/** Number of similar URLs in a row whose responses show how long a further one takes. */
const SIMILAR_MIN = 3;
/** The origin holds such a request until a playlist has the named part, so that caches can collapse it (Low-Latency HLS). */
const BLOCKING_RELOAD = /[?&]_HLS_msn=/;

/**
 * Stands for all unknown headers. Responses to them stop prefetches and replication, but not the collapsing of others.
 */
const ANY_HEADERS = '*';

type KeyedRequest = Pick<FillRequest, 'resolved' | 'lines'>;
type Resource = Pick<KeyedRequest['resolved'], 'key' | 'key16'>;

interface Streak {
  readonly site: SiteId;
  readonly length: number;
  /** Times that the origin took for the last URLs, if their responses could all be reused, real ms. */
  readonly times: readonly number[];
}

/** Remembers which resources and URL patterns had reusable responses, and which did not. */
export class Cacheability {
  readonly #clock: Clock;
  readonly #records: UrlRecords;
  readonly #streaks = new BoundedMap<number, Streak>(PATTERNS_MAX);

  constructor(clock: Clock, records: UrlRecords) {
    this.#clock = clock;
    this.#records = records;
  }

  /** Records why the last response for a resource could not be stored, or that it could. */
  explain(key16: Key16, why: Uncacheable | undefined): void {
    if (why || this.whyUncacheable(key16)) this.#records.edit(key16).whyUncacheable = why;
  }

  whyUncacheable(key16: Key16): Uncacheable | undefined {
    return this.#records.get(key16).whyUncacheable;
  }

  /** Forgets which responses of a site could be reused, and which could not. */
  forget(site: SiteId): void {
    for (const [pattern, streak] of this.#streaks) if (streak.site === site) this.#streaks.delete(pattern);
    for (const record of this.#records.ofSite(site))
      [record.notReusable, record.wasReusable] = [undefined, false];
  }

  /** Records a response that others may reuse. `ms` is the time that the origin took to show that. */
  reusable(request: KeyedRequest, status: number, ms: number): void {
    const { resolved } = request;
    const before = this.#timesOf(resolved);
    const { wasReusable, notReusable } = this.#records.get(resolved.key16);
    const isSample = status < 400 && !wasReusable;
    notReusable?.delete(unknownPartOf(request.lines));
    notReusable?.delete(ANY_HEADERS);
    this.#setStreak(resolved, CREDIT, isSample ? [...before.slice(1 - SIMILAR_MIN), ms] : before);
    this.wasReusable(resolved);
  }

  /** Records that a resource has had a response that others could reuse, which need not be its last one. */
  wasReusable({ key16, site }: KeyedRequest['resolved']): void {
    const record = this.#records.edit(key16);
    record.site = site.id;
    record.wasReusable = true;
  }

  /**
   * Returns the time that a reusable response probably takes, real ms. It is infinite if the resource has had one. A long
   * poll may resemble such resources, so they justify no more than the time that the fastest of them took.
   */
  expectedMs(resource: Resource): number {
    const isShareable =
      this.#records.get(resource.key16).wasReusable ||
      (BLOCKING_RELOAD.test(resource.key) && this.#streakOf(resource) <= 0);
    if (isShareable) return Number.POSITIVE_INFINITY;
    const times = this.#timesOf(resource);
    return times.length < SIMILAR_MIN ? 0 : Math.min(...times);
  }

  /** Records a response that the origin does not let others reuse. Its effect is limited to requests like `request`. */
  notReusable(request: KeyedRequest, status: number): void {
    const at = this.#clock.monotonic();
    const unknownPart = unknownPartOf(request.lines);
    const record = this.#records.edit(request.resolved.key16);
    record.site = request.resolved.site.id;
    record.notReusable ??= new BoundedMap(VARIANTS_MAX);
    // Any client can provoke errors, with URLs that do not exist.
    const isSuccess = status < 400;
    record.notReusable.set(unknownPart, { at, until: at + (isSuccess ? REMEMBER_MS : PASS_MS) });
    if (!isSuccess) return;
    if (unknownPart === '') this.refused(request.resolved);
    else record.notReusable.set(ANY_HEADERS, { at, until: at + REMEMBER_MS });
  }

  /** Counts a response against the pattern of its URL. */
  refused(resolved: KeyedRequest['resolved']): void {
    this.#records.edit(resolved.key16).wasReusable = false;
    this.#setStreak(resolved, Math.min(STREAK.noCollapsing, this.#streakOf(resolved) + 1), []);
  }

  /** Whether so many similar URLs had no reusable response that this one is not collapsed. */
  resemblesPersonal(resource: Resource): boolean {
    return this.#streakOf(resource) >= STREAK.noCollapsing;
  }

  /** Whether a request probably could not use the response to another one. */
  skipsCollapsing(request: KeyedRequest): boolean {
    return (
      this.#isRemembered(request.resolved.key16, unknownPartOf(request.lines)) ||
      this.resemblesPersonal(request.resolved)
    );
  }

  /** Whether the last response for a resource could not be reused. */
  wasNotReusable(key16: Key16): boolean {
    return this.#isRemembered(key16, '');
  }

  /** Whether the response to a background request would probably not be reusable. */
  isFutile(resource: Resource): boolean {
    const { key16 } = resource;
    return (
      this.wasNotReusable(key16) ||
      this.#isRemembered(key16, ANY_HEADERS) ||
      this.#streakOf(resource) >= STREAK.noPrefetch
    );
  }

  #isRemembered(key16: Key16, unknownPart: string): boolean {
    return isHitForMiss(this.#records.get(key16), unknownPart, this.#clock.monotonic());
  }

  #setStreak({ key, site }: KeyedRequest['resolved'], length: number, times: Streak['times']): void {
    this.#streaks.set(patternOf(key), { site: site.id, length, times });
  }

  #timesOf({ key }: Resource): Streak['times'] {
    return this.#streaks.get(patternOf(key))?.times ?? [];
  }

  #streakOf({ key }: Resource): number {
    return this.#streaks.get(patternOf(key))?.length ?? 0;
  }
}

/**
 * Returns a hash that similar URLs share. A URL with a query resembles those with the same path. Any other resembles those
 * with the same extension and folders, where all folders with a digit count as equal.
 */
export const patternOf = memoized((key): number => {
  const mark = key.indexOf('?');
  if (mark >= 0) return hash32(key.slice(0, mark + 1));
  const path = key.endsWith('/') ? key.slice(0, -1) : key;
  const nameAt = path.lastIndexOf('/') + 1;
  const foldersAt = path.indexOf('/');
  if (nameAt === 0) return hash32(`${path}/`);
  const folders = path.slice(foldersAt, nameAt).replace(/\/[^/\d]*\d[^/]*/g, '/');
  const extension = /\.\w{1,8}$/.exec(path.slice(nameAt))?.[0] ?? '';
  return hash32(path.slice(0, foldersAt) + folders + extension);
});
