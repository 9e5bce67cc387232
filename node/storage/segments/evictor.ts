import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { type Entry, type EntryPolicy, SPARE } from '../../../protocol/core/ports/entries.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import type { DiskSpace } from '../disks/space.ts';
import { decodeEntry, UNIT } from './format.ts';
import type { IndexRow } from './index-file.ts';
import { isHeld, type SegmentLog } from './log.ts';
import type { Segment } from './segment.ts';
import type { EntryKind, EntryPlace, EntryTable } from './table.ts';

// The evictor keeps a disk within its budget. Small and large responses compete by the same utility, which is estimated
// from random rows of the table. They differ only in how their space comes back.
//
// The disk is nearly full. If the least useful rows are large, they are removed, and their blobs deleted. If they are
// small, the oldest segment is *cleaned*: its useful entries are copied to the end of the log, and the file is deleted.
//
// - Nothing is evicted while unused blobs or many dead entries take space.
// - It starts a segment before writers have to wait, so they do only if they are faster than it.

/** Number of random rows that are compared for an eviction. */
export const SAMPLE = 64;
/** Share of a sample that may be evicted, because drawing one costs more than storing an entry. */
export const EVICTED_SHARE = 1 / 8;
/** Size of a second sample, if all rows of the first are kept. */
const WIDE_SAMPLE = 4_096;
/** Maximum share of a segment that is kept while anything waits for space. */
const KEPT_SHARE = 0.75;
/**
 * Quantile of the small entries' utility that competes with the least useful large one. With the median, small duplicates
 * of other PoPs' responses would displace the last replicas of large ones.
 */
const LOW_QUANTILE = 0.125;
/**
 * Share of live bytes below which a log is compacted without evictions: on a full disk, and on any other. It limits how
 * often a byte is copied, and is low enough that indexes alone never reach it.
 */
const LIVE_SHARE_MIN = { full: 2 / 3, roomy: 1 / 3 };
const KEEP_ALL = Number.NEGATIVE_INFINITY;
/** Segments that no writer may take: one for the copies from a cleaned segment, and the rest for deletions, which never wait. */
const HEADROOM_SEGMENTS = 1.25;
/** The evictor keeps over two segments free, so fewer and larger ones would waste more of the budget. */
export const SEGMENTS_PER_BUDGET = 64;

export interface EvictorHost {
  readonly random: Random;
  readonly policy: EntryPolicy;
  readonly table: EntryTable;
  /** Whether the disk does not answer, so that no eviction would free anything. */
  isHanging(): boolean;
  /** Returns undefined if the entry cannot be read. Throws if the disk hangs. */
  read(place: EntryPlace): Promise<Entry | undefined>;
  /** Removes a row. Resolves when the policy knows of a blob that this has left unused. */
  evict(place: EntryPlace, needsDeletion: boolean): Promise<void> | undefined;
}

interface Candidate {
  readonly place: EntryPlace;
  readonly bytes: number;
  readonly utility: number;
  /** Whether the utility also reflects the record. */
  readonly isExact?: true;
}

/** Utility may be infinite, so a difference would not always be a number. */
export const byUtility = (a: { readonly utility: number }, b: { readonly utility: number }): number =>
  Number(a.utility > b.utility) - Number(a.utility < b.utility);

/** Frees space on one disk. */
export class Evictor {
  readonly #host: EvictorHost;
  readonly #log: SegmentLog;
  readonly #space: DiskSpace;
  #step: Promise<boolean> | undefined;
  /** Number of the last segment whose cleaning has begun. */
  #cleaned = 0;
  #isRunning = false;
  #isStopped = false;
  /** Bytes freed so far, and the number that the last caller of `free` waits for. */
  #freed = 0;
  #promised = 0;
  /** Number of the last segment that an earlier process has written. */
  readonly #inherited: number;

  constructor(host: EvictorHost, log: SegmentLog, space: DiskSpace) {
    this.#host = host;
    this.#log = log;
    this.#space = space;
    this.#inherited = log.segments.findLast(({ units }) => units > 0)?.number ?? 0;
  }

  /** Bytes of the budget that the log takes, with those that must stay free for it. */
  get claimed(): number {
    return this.#log.bytes + Math.ceil(HEADROOM_SEGMENTS * this.#log.segmentBytes);
  }

  /** Frees space for as long as it is short. Does nothing if that is already under way. */
  async run(): Promise<void> {
    if (this.#isRunning) return;
    this.#isRunning = true;
    while ((this.#excess > 0 || this.#isBloated) && (await this.#next()));
    this.#isRunning = false;
  }

  /** Frees `bytes`, or as much as possible, and returns how much that was. */
  async free(bytes: number): Promise<number> {
    const before = this.#freed;
    const target = Math.max(this.#promised, before) + bytes;
    this.#promised = target;
    while (this.#freed < target && (await this.#next()));
    if (this.#freed < target) this.#promised = 0;
    return this.#freed - before;
  }

  /** See `Entries.compact`. */
  compact(): Promise<void> {
    return this.#cleanUpTo(this.#inherited);
  }

  /** Cleaning evicts without deletions, so a crash brings those entries back until this resolves. Throws `STORE_*`. */
  finishCleaning(): Promise<void> {
    return this.#cleanUpTo(this.#cleaned);
  }

  async #cleanUpTo(last: number): Promise<void> {
    while ((this.#log.oldest?.number ?? Number.POSITIVE_INFINITY) <= last) {
      // Evictions go first, because writers may wait for them.
      await this.#step;
      if (this.#step) continue;
      if (this.#isStopped) throw new PresageError('CANCELLED');
      const { oldest } = this.#log;
      if (!oldest || oldest.number > last) return;
      const step = this.#clean(oldest, KEEP_ALL).then(() => true);
      await this.#next(() => step);
      await step;
    }
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#step;
  }

  get #liveShare(): number {
    return this.#host.table.bytesOn(this.#log.number) / this.#log.bytes;
  }

  /** Whether dead entries would delay the next start, however much room there is for them. */
  get #isBloated(): boolean {
    const { bytes, segmentBytes } = this.#log;
    return (
      bytes > SEGMENTS_PER_BUDGET * segmentBytes &&
      this.#liveShare < LIVE_SHARE_MIN.roomy &&
      !!this.#log.oldest
    );
  }

  /** Bytes to free until there is room for the waiting writers, and for a segment of new entries. */
  get #excess(): number {
    return this.#space.awaited + this.#log.segmentBytes - this.#space.left;
  }

  /** Joins the step in progress, or takes another. Returns false if nothing is left to evict. */
  #next(take = (): Promise<boolean> => this.#takeStep()): Promise<boolean> {
    this.#step ??= take()
      // The log has reported the error. The next entry starts the evictor again.
      .catch(() => false)
      .finally(() => {
        this.#step = undefined;
      });
    return this.#step;
  }

  async #takeStep(): Promise<boolean> {
    if (this.#isStopped || this.#host.isHanging()) return false;
    if (await this.#deleteUnused()) return true;
    // Only a segment that is completely written can be cleaned.
    if (!this.#log.oldest) await this.#flush(false);
    const { oldest } = this.#log;
    if (oldest && this.#liveShare < LIVE_SHARE_MIN.full) {
      await this.#clean(oldest, KEEP_ALL);
      return true;
    }
    let large = await this.#leastLarge(SAMPLE);
    if (large.length === 0) large = await this.#leastLarge(WIDE_SAMPLE);
    const small = oldest ? this.#sample('small', SAMPLE) : [];
    const least = large[0]?.utility ?? Number.POSITIVE_INFINITY;
    const low = quantile(small, LOW_QUANTILE);
    if (oldest && small.length > 0 && low <= least) {
      const floor = low === SPARE ? SPARE : Math.min(least, quantile(small, 0.5));
      if (await this.#clean(oldest, floor)) return true;
    }
    const victims = large.filter(({ utility }) => utility <= Math.max(least, low));
    // A segment without victims may have moved some of these rows.
    const places = victims.flatMap(({ place }) => {
      const now = this.#host.table.placeOf(place);
      return now?.blob === place.blob ? now : [];
    });
    await Promise.all(places.map((place) => this.#host.evict(place, true)));
    await this.#deleteUnused();
    // The entries that can go may lie in later segments.
    const isEvictable = ({ place, utility }: Candidate): boolean =>
      utility < Number.POSITIVE_INFINITY && !isHeld(place.position);
    return victims.length > 0 || small.some(isEvictable);
  }

  async #deleteUnused(): Promise<boolean> {
    const bytes = await this.#host.policy.deleteUnused(this.#log.number);
    this.#freed += bytes;
    return bytes > 0;
  }

  /** Returns random rows, the least useful first. */
  #sample(kind: EntryKind, count: number): Candidate[] {
    const { table, random } = this.#host;
    return table
      .sample(this.#log.number, kind, count, random)
      .map((place) => this.#judge(place))
      .sort(byUtility);
  }

  #judge(place: EntryPlace): Candidate {
    const { table, policy } = this.#host;
    const summary = table.summaryOf(place, policy.now());
    return { place, bytes: summary.bytes, utility: policy.utilityOf(summary) };
  }

  /** Returns the least useful large rows of a sample. A record can only raise a utility, so few have to be read. */
  async #leastLarge(count: number): Promise<Candidate[]> {
    const { policy, read } = this.#host;
    const queue = this.#sample('large', count).filter(({ place }) => !policy.isKept(place.tag));
    const most = EVICTED_SHARE * Math.min(SAMPLE, queue.length);
    const least: Candidate[] = [];
    let needed = Math.max(1, this.#excess, this.#promised - this.#freed);
    for (let next = queue.shift(); next && needed > 0 && least.length < most; next = queue.shift()) {
      if (next.isExact) {
        least.push(next);
        needed -= next.bytes;
        continue;
      }
      const entry = await read(next.place);
      const utility = Math.max(next.utility, entry ? policy.utilityOfRecord(entry) : SPARE);
      queue.unshift({ ...next, utility, isExact: true });
      queue.sort(byUtility);
    }
    return least;
  }

  /** Deletes a segment, and evicts its small entries up to the utility `floor`. Returns whether the log is now shorter. */
  async #clean(segment: Segment, floor: number): Promise<boolean> {
    const { table, policy, evict } = this.#host;
    const log = this.#log;
    this.#cleaned = segment.number;
    const isAwaited = this.#freed < this.#promised;
    let room = (isAwaited && floor !== KEEP_ALL ? KEPT_SHARE : 1) * segment.bytes;
    let keptBytes = 0;
    // A segment exceeds the headroom if it has one large entry, or if the budget was lowered and is still exceeded.
    const isOverBudget = this.#space.left < -log.segmentBytes;
    const fits = (bytes: number): boolean =>
      keptBytes + bytes <= room &&
      (keptBytes + bytes <= log.segmentBytes || bytes <= this.#space.left || isOverBudget);
    const isHere = (row: IndexRow): boolean => table.find(row) === log.positionOf(segment, row.unit);
    const isKept = (place: EntryPlace): boolean =>
      place.blob !== 0 ||
      policy.isKept(place.tag) ||
      (fits(place.units * UNIT) && this.#judge(place).utility > floor);
    for await (const batch of segment.entries(isHere)) {
      // No `await` in this loop, so that the log and the table change in the same order.
      for (const { row, bytes } of batch) {
        const place = isHere(row) && table.placeOf(row);
        if (!place) continue;
        if (isKept(place) && decodeEntry(bytes)) {
          keptBytes += bytes.length;
          table.update(place, log.append(bytes, row));
        } else void evict(place, false);
      }
      if (!(await this.#flush(false))) room = 0;
    }
    // The copies must be durable before the originals are deleted, unless only that frees space for them.
    await this.#flush(true);
    await log.remove(segment);
    this.#freed += segment.units * UNIT - keptBytes;
    return keptBytes === 0 || keptBytes < segment.units * UNIT;
  }

  /** Returns false if the disk is full. */
  async #flush(isSynced: boolean): Promise<boolean> {
    try {
      await this.#log.flush(isSynced);
      return true;
    } catch (error) {
      if (codeOf(error) !== 'STORE_FULL') throw error;
      return false;
    }
  }
}

/** Returns the utility below which a share of the bytes of a sorted sample lies. */
function quantile(sample: readonly Candidate[], share: number): number {
  let left = share * sample.reduce((sum, { bytes }) => sum + bytes, 0);
  for (const { utility, bytes } of sample) {
    left -= bytes;
    if (left <= 0) return utility;
  }
  return Number.POSITIVE_INFINITY;
}
