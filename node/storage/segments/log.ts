import { coded, type PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Disk } from '../../../protocol/core/ports/disk.ts';
import type { EntryLocation } from '../../../protocol/core/ports/entries.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import { type KeyHash, UNIT } from './format.ts';
import { Segment } from './segment.ts';

/** A position has 12 bits for the segment, from 1 on, and 20 for the unit in it. */
const POSITION_UNITS = 2 ** 20;
const SEGMENT_NUMBERS = 4_095;
/** Number of segments above which the cleaner removes the oldest, even within the budget. */
const SEGMENTS_MAX = 4_000;
/** Number of segments at or above which only the cleaner may add entries. */
const SEGMENTS_LIMIT = 4_090;
/** Longest segment, bytes. */
export const SEGMENT_BYTES_MAX = POSITION_UNITS * UNIT;
/** Time after which a written entry survives a power failure, and after which a failed write is repeated, ms. */
const SYNC_MS = 1_000;

export interface SegmentLogOptions {
  readonly disk: Disk;
  readonly clock: Clock;
  readonly log: Log;
  readonly metrics: Metrics;
}

/** Entries in the order in which they were appended, in segments. The oldest segment is always removed first. */
export class SegmentLog {
  readonly #options: SegmentLogOptions;
  readonly #segmentUnits: number;
  /** Segments by the upper 12 bits of their positions, oldest first. */
  readonly #segments: Map<number, Segment>;
  /** Bytes of all segments except the head. */
  #closedBytes = 0;
  #head: Segment;
  /** Full segments that are not completely written, then the head. */
  #unfinished: Segment[];
  /** The write in progress. `#nextWrite` follows it with the entries appended in the meantime. */
  #writing: Promise<void> = Promise.resolve();
  #nextWrite: Promise<void> | undefined;
  #mustSync = false;
  #cancelSync: (() => void) | undefined;
  #failure: PresageError | undefined;

  private constructor(options: SegmentLogOptions, segmentBytes: number, segments: readonly Segment[]) {
    this.#options = options;
    this.#segmentUnits = Math.floor(Math.min(SEGMENT_BYTES_MAX, segmentBytes) / UNIT);
    this.#segments = new Map(segments.map((segment) => [slotOf(segment), segment]));
    this.#head = this.#begin((segments.at(-1)?.number ?? 0) + 1);
    this.#unfinished = [this.#head];
  }

  /** `segmentBytes`: length at which a segment is full. */
  static async open(options: SegmentLogOptions, segmentBytes: number): Promise<SegmentLog> {
    const files = await options.disk.files();
    const names = [...files.keys()].sort();
    const found = names.filter((name) => name.endsWith('.log')).map(numberOf);
    const next = (found.at(-1) ?? 0) + 1;
    // Earlier versions left segments behind whose positions a newer one has taken.
    const numbers = found.filter((number) => next - number < SEGMENT_NUMBERS);
    // This also removes an index without its log, which a later segment of that number would take for its own.
    for (const name of names)
      if (/^\d+\.(?:log|index)$/.test(name) && !numbers.includes(numberOf(name)))
        await options.disk.remove(name).catch(() => undefined);
    const segments = await Promise.all(numbers.map((number) => Segment.open(number, options.disk, files)));
    return new SegmentLog(options, segmentBytes, segments);
  }

  /** Bytes on disk, including those that are not written yet. */
  get bytes(): number {
    return this.#closedBytes + this.#head.bytes;
  }

  get segmentBytes(): number {
    return this.#segmentUnits * UNIT;
  }

  get segments(): readonly Segment[] {
    return [...this.#segments.values()];
  }

  /** The segment to remove next. Undefined while it is still being written. */
  get oldest(): Segment | undefined {
    const [oldest] = this.#segments.values();
    return oldest && !this.#unfinished.includes(oldest) ? oldest : undefined;
  }

  /** Whether segment numbers are about to run out. */
  get isCrowded(): boolean {
    return this.#span > SEGMENTS_MAX;
  }

  /** Whether further entries could make the head take the positions of the oldest segment. */
  get isExhausted(): boolean {
    return this.#span >= SEGMENTS_LIMIT;
  }

  get #span(): number {
    const [oldest = this.#head] = this.#segments.values();
    return this.#head.number - oldest.number + 1;
  }

  /** Appends an encoded entry and returns its position. `size` is 0 for a deletion. */
  append(entry: Buffer, hash: KeyHash, size: number): number {
    const { units, unwrittenBytes } = this.#head;
    const isFull = units > 0 && units + entry.length / UNIT > this.#segmentUnits;
    // Only the first entry of a batch pays for the system call.
    if (isFull || (unwrittenBytes === 0 && this.#head.isDeleted)) {
      this.#head = this.#begin(this.#head.number + 1);
      this.#unfinished.push(this.#head);
    }
    return positionOf(this.#head, this.#head.append(entry, hash, size));
  }

  locate(position: number, units: number): EntryLocation | undefined {
    const segment = this.#segments.get(Math.floor(position / POSITION_UNITS));
    return segment && { segment: segment.number, unit: position % POSITION_UNITS, units };
  }

  /** Like `read`, if the bytes are in the page cache. */
  readNow(position: number, units: number): Buffer | undefined {
    return this.#segments
      .get(Math.floor(position / POSITION_UNITS))
      ?.readNow(position % POSITION_UNITS, units);
  }

  /** Reads `units` at a position. Returns fewer bytes if the segment was deleted or truncated. */
  async read(position: number, units: number): Promise<Buffer> {
    const segment = this.#segments.get(Math.floor(position / POSITION_UNITS));
    return segment ? segment.read(position % POSITION_UNITS, units) : Buffer.alloc(0);
  }

  /**
   * Writes the appended entries. Calls during a write share the next one. Throws `STORE_FULL` or `STORE_IO`; the
   * entries then stay in memory and are written once the disk recovers.
   */
  flush(isSynced = false): Promise<void> {
    this.#mustSync ||= isSynced;
    this.#nextWrite ??= this.#writing.then(() => {
      this.#nextWrite = undefined;
      const writing = this.#write();
      this.#writing = writing.catch(() => undefined);
      return writing;
    });
    return this.#nextWrite;
  }

  /** Throws the last error while the disk cannot be written and more than `waitingBytes` wait for it. */
  refuseIfFailed(waitingBytes = 0): void {
    if (this.#failure && this.#head.unwrittenBytes > waitingBytes) throw this.#failure;
  }

  async remove(segment: Segment): Promise<void> {
    this.#segments.delete(slotOf(segment));
    this.#closedBytes -= segment.bytes;
    await segment.remove();
  }

  async close(): Promise<void> {
    await this.flush(true)
      .then(() => this.#head.finish())
      .catch(() => undefined);
    this.#cancelSync?.();
    for (const segment of this.#segments.values()) await segment.close();
  }

  #begin(number: number): Segment {
    const segment = Segment.create(number, this.#options.disk);
    this.#closedBytes = 0;
    for (const { bytes } of this.#segments.values()) this.#closedBytes += bytes;
    this.#segments.set(slotOf(segment), segment);
    return segment;
  }

  async #write(): Promise<void> {
    const isSynced = this.#mustSync;
    this.#mustSync = false;
    try {
      for (const segment of [...this.#unfinished]) {
        const isFull = segment !== this.#head;
        await segment.write(isSynced || isFull);
        if (!isFull) continue;
        // A segment without an index is read as a whole at the next start.
        await segment.finish().catch(() => undefined);
        this.#unfinished.shift();
      }
    } catch (error) {
      const failure = coded(error, 'STORE_IO');
      if (!this.#failure) this.#report(failure);
      this.#failure = failure;
      // The sync timer retries the write.
      this.#scheduleSync(false);
      throw failure;
    }
    if (this.#failure) this.#options.log.info('the store can be written again');
    this.#failure = undefined;
    this.#scheduleSync(isSynced);
  }

  #scheduleSync(isSynced: boolean): void {
    if (isSynced) {
      this.#cancelSync?.();
      this.#cancelSync = undefined;
    } else {
      this.#cancelSync ??= this.#options.clock.after(SYNC_MS, () => {
        this.#cancelSync = undefined;
        this.flush(true).catch(() => undefined);
      });
    }
  }

  #report(error: PresageError): void {
    this.#options.metrics.count('errors_total', { code: error.code });
    this.#options.log.error('the store cannot be written; stored responses are still served', { error });
  }
}

const numberOf = (name: string): number => Number.parseInt(name, 10);
const slotOf = ({ number }: Segment): number => (number % SEGMENT_NUMBERS) + 1;
export const positionOf = (segment: Segment, unit: number): number => slotOf(segment) * POSITION_UNITS + unit;
