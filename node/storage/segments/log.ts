import { coded, type PresageError } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { isHang } from '../disks/calls.ts';
import { positionAt, SEGMENT_UNITS, segmentAt, UNIT, unitAt } from './format.ts';
import { type IndexRow, ROW_BYTES_MAX } from './index-file.ts';
import { SEGMENT_FILE, Segment, type SegmentHome } from './segment.ts';

/** Longest segment, bytes. */
export const SEGMENT_BYTES_MAX = SEGMENT_UNITS * UNIT;
/** Time after which a written entry survives a power failure, and after which a failed write is repeated, ms. */
const SYNC_MS = 1_000;

/** Bytes by which an entry makes the log longer at most. */
export const spaceFor = (entry: Buffer): number => entry.length + ROW_BYTES_MAX;

/** Whether a position is that of an entry which waits in memory. No file has the segment number 0. */
export const isHeld = (position: number): boolean => segmentAt(position) === 0;

export interface SegmentLogOptions extends SegmentHome, Pick<World, 'clock' | 'log' | 'metrics'> {
  /** Number of the disk. */
  readonly number: number;
  /** Called for each write that fails, with the number of failures in a row. */
  readonly failed?: (error: PresageError, times: number) => void;
}

/** Entries in the order in which they were appended, in segments. The oldest segment is always removed first. */
export class SegmentLog {
  readonly #options: SegmentLogOptions;
  /** Size of a full segment with its index. Only a segment of one entry can be larger. */
  readonly segmentBytes: number;
  /** Segments by their numbers, oldest first. */
  readonly #segments: Map<number, Segment>;
  /** Entries that wait for space, by their positions. */
  readonly #held = new Map<number, Buffer>();
  #lastHeld = 0;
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
  #failures = 0;

  private constructor(options: SegmentLogOptions, segmentBytes: number, segments: readonly Segment[]) {
    this.#options = options;
    this.segmentBytes = Math.min(SEGMENT_BYTES_MAX, segmentBytes);
    this.#segments = new Map(segments.map((segment) => [segment.number, segment]));
    this.#head = this.#begin((segments.at(-1)?.number ?? 0) + 1);
    this.#unfinished = [this.#head];
  }

  /** `segmentBytes`: length at which a segment is full. */
  static async open(options: SegmentLogOptions, segmentBytes: number): Promise<SegmentLog> {
    const files = await options.disk.files();
    const names = [...files.keys()].filter((name) => SEGMENT_FILE.test(name)).sort();
    const numbers = new Set(names.filter((name) => name.endsWith('.log')).map(numberOf));
    // A later segment would take an index without a log for its own.
    for (const name of names)
      if (!numbers.has(numberOf(name))) await options.disk.remove(name).catch(() => undefined);
    const segments = await Promise.all([...numbers].map((number) => Segment.open(number, options, files)));
    return new SegmentLog(options, segmentBytes, segments);
  }

  /** Bytes on disk, including those that are not written yet. */
  get bytes(): number {
    return this.#closedBytes + this.#head.bytes;
  }

  get segments(): readonly Segment[] {
    return [...this.#segments.values()];
  }

  /** The segment to remove next. Undefined while it is still being written. */
  get oldest(): Segment | undefined {
    const [oldest] = this.#segments.values();
    return oldest && !this.#unfinished.includes(oldest) ? oldest : undefined;
  }

  get number(): number {
    return this.#options.number;
  }

  /** The error of the last write, which the log repeats until it succeeds. */
  get failure(): PresageError | undefined {
    return this.#failure;
  }

  positionOf(segment: Segment, unit: number): number {
    return positionAt(this.number, segment.number, unit);
  }

  /** Appends an encoded entry and returns its position. */
  append(entry: Buffer, row: Omit<IndexRow, 'unit'>): number {
    const { units, bytes, unwrittenBytes } = this.#head;
    const isFull = units > 0 && bytes + spaceFor(entry) > this.segmentBytes;
    // Only the first entry of a batch pays for the system call.
    if (isFull || (unwrittenBytes === 0 && this.#head.isDeleted)) {
      this.#head = this.#begin(this.#head.number + 1);
      this.#unfinished.push(this.#head);
    }
    return this.positionOf(this.#head, this.#head.append(entry, row));
  }

  /** Gives an entry a position at which it can be read, but writes nothing. `release` ends that. */
  hold(entry: Buffer): number {
    this.#lastHeld = (this.#lastHeld % (SEGMENT_UNITS - 1)) + 1;
    const position = positionAt(this.number, 0, this.#lastHeld);
    this.#held.set(position, entry);
    return position;
  }

  release(position: number): void {
    this.#held.delete(position);
  }

  /** Like `read`, if the bytes are in the page cache. */
  readNow(position: number, units: number): Buffer | undefined {
    const segment = this.#segments.get(segmentAt(position));
    return segment ? segment.readNow(unitAt(position), units) : this.#held.get(position);
  }

  /** Reads `units` at a position. Returns fewer bytes if the segment was deleted or truncated. */
  async read(position: number, units: number): Promise<Buffer> {
    const segment = this.#segments.get(segmentAt(position));
    return segment ? segment.read(unitAt(position), units) : (this.#held.get(position) ?? Buffer.alloc(0));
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
    let isKept = false;
    try {
      await segment.remove();
    } catch (error) {
      // It must still go before the newer segments, which have the deletions of its entries.
      isKept = isHang(error);
      throw error;
    } finally {
      if (!isKept) this.#segments.delete(segment.number);
      this.recount();
    }
  }

  /** Adds up the segments again. One grows when its missing index is restored. */
  recount(head = this.#head): void {
    this.#closedBytes = -head.bytes;
    for (const { bytes } of this.#segments.values()) this.#closedBytes += bytes;
  }

  async close(): Promise<void> {
    await this.flush(true)
      .then(() => this.#head.finish())
      .catch(() => undefined);
    this.#cancelSync?.();
    for (const segment of this.#segments.values()) await segment.close();
  }

  #begin(number: number): Segment {
    const segment = Segment.create(number, this.#options);
    this.#segments.set(segment.number, segment);
    this.recount(segment);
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
      this.#failures += 1;
      this.#options.failed?.(failure, this.#failures);
      throw failure;
    }
    if (this.#failure) this.#options.log.info('the store can be written again');
    this.#failure = undefined;
    this.#failures = 0;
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
