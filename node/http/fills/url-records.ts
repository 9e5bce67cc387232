import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import type { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import type { Uncacheable } from './fill.ts';

const RECORDS_MAX = 32_768;
/** Maximum number of entries in each table within a record, since clients can create them. */
export const VARIANTS_MAX = 8;
/** How long requests for a resource bypass the cache after a response could not be reused, real ms. */
export const PASS_MS = 60_000;

/** The checks of a file for which clients have requested a range past its end; see `growth.ts`. */
export interface GrowthChecks {
  readonly bucket: TokenBucket;
  /** The turn of the newest one. Resolves with true if the check has ended in time. */
  running?: Promise<boolean | undefined> | undefined;
  /** The last one: its place among the arrivals of requests, and the size that the origin stated. */
  last?: { readonly turn: number; readonly size: number };
  growsUntil?: number;
}

/** What earlier responses have shown about a URL. None of it can make a response storable. Times are monotonic ms. */
export interface UrlRecord {
  site?: SiteId;
  /** Its place in the order in which records are forgotten. */
  place?: number;
  /** Why the last response could not be stored. */
  whyUncacheable?: Uncacheable | undefined;
  /** Whether it has had a response that others could reuse, which need not be its last one. */
  wasReusable?: boolean;
  /** The last response of each collapse group that could not be reused, and whether it has turned the lock off. */
  notReusable?:
    | BoundedMap<string, { readonly at: number; readonly until: number; readonly unlocks: boolean }>
    | undefined;
  /** The names in Vary of the last storable response. */
  varyNames?: readonly string[];
  /** The way of the next range of a file that was not sliced: fetch all of it, or pass the range on at once. */
  unsliced?: 'fetch' | 'pass' | undefined;
  /** Whether it is known to have a marker. Most URLs have none, and ending one costs a read of the disk. */
  hasMarker?: boolean;
  growth?: GrowthChecks;
  /** Number of origin requests that go on after their clients have got a stale response. */
  overdue?: number;
  /** See `Pauses`. */
  pausedUntil?: number;
  /** See `Outsiders`. */
  refusedUntil?: number;
  /** For a slice: whether a client has got a part of it, without its being fetched. */
  wasRead?: boolean;
}

const EMPTY: Readonly<UrlRecord> = Object.freeze({});

/** The records of the URLs that were missed last. A URL is forgotten as a whole, and is then like a new one. */
export class UrlRecords {
  readonly #records = new BoundedMap<Key16, UrlRecord>(RECORDS_MAX);
  #places = 0;

  get(key16: Key16): Readonly<UrlRecord> {
    return this.#records.get(key16) ?? EMPTY;
  }

  /** Returns a record for a change, and keeps it from being forgotten soon. */
  edit(key16: Key16): UrlRecord {
    const record = this.#records.get(key16) ?? {};
    // Move a record to the end only now and then. Doing so at each request would slow the lookups of a popular URL.
    if (record.place !== undefined && this.#places - record.place < RECORDS_MAX / 4) return record;
    record.place = this.#places++;
    this.#records.set(key16, record);
    return record;
  }

  /** Counts a request as overdue until it has `ended`, which must not reject. */
  overdue(key16: Key16, ended: Promise<unknown>): void {
    const record = this.edit(key16);
    const add = (requests: number) => (record.overdue = (record.overdue ?? 0) + requests);
    add(1);
    void ended.then(() => add(-1));
  }

  ofSite(site: SiteId): UrlRecord[] {
    return [...this.#records.values()].filter((record) => record.site === site);
  }
}

/** Whether the requests of a collapse group do not wait for each other (hit-for-miss). */
export const isUnlocked = ({ notReusable }: UrlRecord, group: string): boolean =>
  notReusable?.get(group)?.unlocks === true;

/** Like `isUnlocked`, if the response that has shown this is recent. */
export const isPassed = (record: UrlRecord, group: string, now: number): boolean =>
  isUnlocked(record, group) && now < (record.notReusable?.get(group)?.at ?? 0) + PASS_MS;

/** Returns the last size of a file that has recently changed it. */
export const growingSizeOf = ({ growth }: UrlRecord, now: number): number | undefined =>
  now < (growth?.growsUntil ?? 0) ? growth?.last?.size : undefined;
