import { codeOf } from '../../../protocol/core/errors.ts';
import { type EntryPolicy, type EntrySummary, SPARE } from '../../../protocol/core/ports/entries.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { decodeEntry, isMarkedSize, type KeyHash, keyAt, UNIT } from './format.ts';
import type { IndexRow } from './index-file.ts';
import { positionOf, type SegmentLog } from './log.ts';
import type { Segment } from './segment.ts';
import type { EntryTable } from './table.ts';

/** Number of random entries that are compared for an eviction. */
const SAMPLE = 64;
/** Number of entries evicted per sample, because drawing a sample costs more than storing an entry. */
const EVICTED_AT_ONCE = 8;
/** Maximum share of a segment that is kept while new entries wait for space. */
const KEPT_SHARE = 0.75;
/**
 * Quantile of the entries' utility that competes with the least valuable blob. With the median, small duplicates of
 * other PoPs' responses would displace the last replicas of large ones.
 */
const LOW_QUANTILE = 0.125;
/**
 * Share of live bytes below which the log is compacted without evictions. It limits how often a byte is copied, and is
 * low enough that indexes alone never reach it.
 */
const LIVE_SHARE_MIN = 2 / 3;
const KEEP_ALL = Number.NEGATIVE_INFINITY;
/** Minimum budget, in segments, even if blobs take all of the space. */
const SEGMENTS_MIN = 3;

export interface CleanerOptions {
  readonly random: Random;
  /** Maximum size on disk, including indexes and dead entries. */
  readonly budgetBytes: number;
  readonly policy: EntryPolicy;
}

/** Frees space: copies the valuable entries of the oldest segment to the end of the log, then deletes the segment. */
export class Cleaner {
  readonly #options: CleanerOptions;
  readonly #log: SegmentLog;
  readonly #table: EntryTable;
  #cleaning: Promise<void> | undefined;

  constructor(options: CleanerOptions, log: SegmentLog, table: EntryTable) {
    this.#options = options;
    this.#log = log;
    this.#table = table;
  }

  /** Starts to clean if the log is too long. */
  start(): void {
    if (this.#isTooLong && !this.#cleaning) this.#run(() => this.#clean());
  }

  /** Resolves when a new entry fits into the budget. */
  async room(): Promise<void> {
    while (this.#cleaning && this.#isFull) await this.#cleaning;
  }

  async stop(): Promise<void> {
    await this.#cleaning;
  }

  /** Evicts the least valuable entries of a sample from a full table. Their bytes are freed with their segments. */
  evictFromTable(): void {
    const { policy } = this.#options;
    const sample = this.#sample().map((entry) => ({ ...entry, utility: policy.utilityOf(entry.summary) }));
    sample.sort((a, b) => (a.utility < b.utility ? -1 : 1));
    for (const { hash, summary } of sample.slice(0, EVICTED_AT_ONCE))
      if (this.#table.find(hash) !== 0) this.#evict(hash, summary);
  }

  #evict(hash: KeyHash, summary: EntrySummary): void {
    this.#table.remove(hash);
    this.#options.policy.removed(summary, 'evicted');
  }

  /** Frees a segment if enough of the stored bytes are dead, or have a utility below `utility`. */
  async evictBelow(utility: number): Promise<boolean> {
    while (this.#cleaning) await this.#cleaning;
    const { oldest } = this.#log;
    const { low, median } = this.#estimateUtility();
    const floor = this.#isSparse ? KEEP_ALL : low === SPARE ? SPARE : Math.min(median, utility);
    if (!oldest || (low >= utility && floor !== KEEP_ALL)) return false;
    this.#run(async () => {
      await this.#cleanSegment(oldest, floor);
    });
    await this.#cleaning;
    return this.#log.oldest !== oldest;
  }

  /** Whether replaced and deleted entries take so much space that nothing needs to be evicted. */
  get #isSparse(): boolean {
    return this.#table.bytes < LIVE_SHARE_MIN * this.#log.bytes;
  }

  /** Whether positions run out, or less than two segments are free: one for new entries, and one for those that are kept. */
  get #isTooLong(): boolean {
    return this.#excess >= 0 || this.#log.isCrowded;
  }

  /** Whether new entries have to wait for the cleaner. */
  get #isFull(): boolean {
    return this.#excess > this.#log.segmentBytes;
  }

  get #excess(): number {
    const { budgetBytes, policy } = this.#options;
    const { bytes, segmentBytes } = this.#log;
    const budget = Math.max(SEGMENTS_MIN * segmentBytes, budgetBytes - policy.usedElsewhere());
    return bytes - (budget - 2 * segmentBytes);
  }

  #run(work: () => Promise<void>): void {
    this.#cleaning = work()
      // The log has reported the error. The next entry starts the cleaner again.
      .catch(() => undefined)
      .finally(() => {
        this.#cleaning = undefined;
      });
  }

  async #clean(): Promise<void> {
    while (this.#isTooLong) {
      const { oldest } = this.#log;
      if (oldest && this.#isSparse) {
        await this.#cleanSegment(oldest, KEEP_ALL, this.#isFull ? KEPT_SHARE : 1);
        continue;
      }
      const { low, median } = this.#estimateUtility();
      if (oldest && low === SPARE) {
        await this.#cleanSegment(oldest, SPARE, this.#isFull ? KEPT_SHARE : 1);
        continue;
      }
      // Evicting a blob frees bytes, but no positions.
      if (this.#excess >= 0 && (await this.#options.policy.evictElsewhere(low))) continue;
      if (!oldest) return;
      const freed = await this.#cleanSegment(oldest, median, this.#isFull ? KEPT_SHARE : 1);
      // Stop if nothing is freed, or a log of marked entries would be copied forever.
      if (!freed && !(await this.#options.policy.evictElsewhere(Number.POSITIVE_INFINITY))) return;
    }
  }

  /** Returns whether the log has become shorter. */
  async #cleanSegment(segment: Segment, floor: number, keptShare = 1): Promise<boolean> {
    let keptBytes = 0;
    let hasSpace = true;
    const isHere = (row: IndexRow) => this.#table.find(row) === positionOf(segment, row.unit);
    for await (const batch of segment.entries(isHere)) {
      // No `await` in this loop, so that the log and the table change in the same order.
      for (const { row, bytes } of batch) {
        const summary = isHere(row) ? this.#table.summary(row) : undefined;
        if (!summary) continue;
        const room = hasSpace ? keptShare * segment.bytes - keptBytes : 0;
        const isKept =
          isMarkedSize(row.size) ||
          this.#options.policy.isKept?.(keyAt(bytes, 0)) ||
          this.#isWorthKeeping(summary, floor, room);
        if (isKept && decodeEntry(bytes)) {
          keptBytes += bytes.length;
          this.#table.set(row, this.#log.append(bytes, row, row.size), row.size, summary.uses >> 1);
        } else this.#evict(row, summary);
      }
      hasSpace = await this.#flush(false);
    }
    // The copies must be durable before the originals are deleted, unless only that frees space for them.
    await this.#flush(true);
    await this.#log.remove(segment);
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

  #isWorthKeeping(summary: EntrySummary, floor: number, room: number): boolean {
    return summary.bytes <= room && this.#options.policy.utilityOf(summary) > floor;
  }

  /** Estimates two quantiles of the utility of the stored bytes from a random sample. */
  #estimateUtility(): { readonly low: number; readonly median: number } {
    const { policy } = this.#options;
    const sample = this.#sample().map(({ summary }) => ({
      utility: policy.utilityOf(summary),
      bytes: summary.bytes,
    }));
    // Utility may be infinite, so a difference would not always be a number.
    sample.sort((a, b) => (a.utility < b.utility ? -1 : 1));
    const total = sample.reduce((sum, { bytes }) => sum + bytes, 0);
    const quantile = (share: number): number => {
      let left = share * total;
      for (const { utility, bytes } of sample) {
        left -= bytes;
        if (left <= 0) return utility;
      }
      return 0;
    };
    return { low: quantile(LOW_QUANTILE), median: quantile(0.5) };
  }

  #sample() {
    return this.#table.sample(SAMPLE, this.#options.random);
  }
}
