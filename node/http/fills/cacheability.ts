import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { memoized } from '../../../protocol/core/memoized.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { deciderOf } from '../../../protocol/sites/effective-rules.ts';
import type { Resolved } from '../admission/request.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import type { FillDetails, SharedRequest, Uncacheable } from './fill.ts';
import { isUnlocked, PASS_MS, type UrlRecords, VARIANTS_MAX } from './url-records.ts';

// What a URL's responses have shown. The lock only delays requests whose responses cannot be reused, because they cannot
// be stored or have no lifetime. Prefetching them only loads the origin.
//
// /api/cart answers 200 with `private`. Until it has a reusable response, its requests do not wait for each other
// (hit-for-miss), and for an hour it is not prefetched. URLs such as /orders/17 and /orders/18 seldom repeat, so they also
// count toward a pattern (`patternOf`). Two such responses in a row stop prefetches for the pattern.
//
// - These records never make a response storable, and similar URLs have no effect on the lock.
// - A response turns off only the lock of its own *collapse group*. That of anonymous requests has the empty name.
// - A 404 or a failure of the origin leaves the lock on, because the file may appear at any moment, with a crowd waiting.
// - The errors that clients get do not count against a pattern, because any client can request URLs that do not exist.

const PATTERNS_MAX = 16_384;
/** How long a success that could not be reused is remembered, real ms. Unlike an error, it seldom ends soon. */
const REMEMBER_MS = 3_600_000;
/** Responses in a row that cannot be reused, after which URLs of their pattern are not prefetched. */
const STREAK_MAX = 2;
/** Value of the streak after a reusable response, so that a pattern with both kinds of responses stays prefetched. */
const CREDIT = -64;

type Resource = Pick<Resolved, 'key' | 'key16'>;

interface Streak {
  readonly site: SiteId;
  readonly length: number;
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

  /** Records a response that may be reused, which turns the lock of its collapse group on. */
  reusable(resolved: Resolved, group: string): void {
    this.#records.get(resolved.key16).notReusable?.delete(group);
    if (group !== '') return;
    this.#setStreak(resolved, CREDIT);
    this.wasReusable(resolved);
  }

  /** Records that a resource has had a response that others could reuse, which need not be its last one. */
  wasReusable({ key16, site }: Resolved): void {
    const record = this.#records.edit(key16);
    record.site = site.id;
    record.wasReusable = true;
  }

  /** Whether a stored response, or a rule for its path, says that a request will get a reusable response. */
  isCacheable({ resolved, stored, stripped }: SharedRequest & Partial<FillDetails>): boolean {
    const { key, key16, effectiveRules } = resolved;
    if (stored?.lifetimeMs || stripped?.expected || this.#records.get(key16).wasReusable) return true;
    if (sliceOf(key) || namedHashOf(key)) return true;
    const paths = effectiveRules.settings.lifetime?.[200]
      ? deciderOf(effectiveRules, 'lifetime', '200')?.written.path
      : [];
    // Trust only a rule that names paths. Exceptions alone, or a star alone, match all paths, and so long polls too.
    return paths?.some((path) => !/^!|^[/*]*\*$/.test(path)) === true;
  }

  /** Records a response that the origin does not let others reuse. */
  notReusable(resolved: Resolved, group: string, status: number): void {
    if (isDistress(status)) return;
    const at = this.#clock.monotonic();
    const record = this.#records.edit(resolved.key16);
    record.site = resolved.site.id;
    record.notReusable ??= new BoundedMap(VARIANTS_MAX);
    const unlocks = status !== 404 || isUnlocked(record, group);
    record.notReusable.set(group, { at, until: at + (status < 400 ? REMEMBER_MS : PASS_MS), unlocks });
    if (status < 400 && group === '') this.refused(resolved);
  }

  /** Counts a response against the pattern of its URL. */
  refused(resolved: Resolved): void {
    this.#records.edit(resolved.key16).wasReusable = false;
    this.#setStreak(resolved, Math.min(STREAK_MAX, this.#streakOf(resolved) + 1));
  }

  /** Whether the last success of a similar URL was reusable. */
  resemblesReusable(resolved: Resolved): boolean {
    return this.#streakOf(resolved) === CREDIT;
  }

  /** Whether the path of a URL has had successes with other queries, and none of them could be reused. */
  isUnstorablePath(resolved: Resolved): boolean {
    return resolved.hasQuery && this.#streakOf(resolved) > 0;
  }

  /** Whether the last response to an anonymous request could not be reused. */
  wasNotReusable(key16: Key16): boolean {
    return this.#clock.monotonic() < (this.#records.get(key16).notReusable?.get('')?.until ?? 0);
  }

  /** Whether the response to a background request would probably not be reusable, or not be what clients get. */
  isFutile(resource: Resource): boolean {
    const { notReusable, wasReusable } = this.#records.get(resource.key16);
    const now = this.#clock.monotonic();
    for (const [group, { until }] of notReusable ?? [])
      if (now < until && (group === '' || !wasReusable)) return true;
    return this.#streakOf(resource) >= STREAK_MAX;
  }

  #setStreak({ key, site }: Resolved, length: number): void {
    const pattern = patternOf(key);
    if (this.#streaks.get(pattern)?.length !== length) this.#streaks.set(pattern, { site: site.id, length });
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
