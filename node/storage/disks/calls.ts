import { availableParallelism } from 'node:os';
import { resolve } from 'node:path';
import { isMainThread } from 'node:worker_threads';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Disk, DiskFile } from '../../../protocol/core/ports/disk.ts';

// A call to a disk that hangs cannot be cancelled, and keeps its thread of the pool, which DNS lookups, zlib and LevelDB
// need too. So only some calls to a disk run at a time. When one is overdue, the disk *hangs*: all calls fail with
// `STORE_IO`, until those that were running have returned.
//
// - While the disk answers promptly, each call that returns starts two waiting ones, up to the disk's share of the pool. A busy
//   event loop learns of returns only a few times a second, so few calls would leave the disk idle, and most responses unstored.
// - The error of a hang says nothing about the files, so nothing is dropped for it.
// - A call that returns late cannot overwrite a newer one, because none has begun since.
// - Time in the queue does not count, and a stalled event loop counts as one tick.
// - Reads from the page cache do not come here.

/** Number of calls that run at a time, unless the disk proves to be prompt. */
const USUAL_CALLS = 32;
const TICK_MS = 1_000;
/** The first tick can come at any time, so it proves no delay. */
const PROMPT_TICKS = 1;
const DEADLINE_TICKS = 10;
export const HANGS = `it has not answered for ${(DEADLINE_TICKS * TICK_MS) / 1_000} s`;

export const isHang = (error: unknown): boolean => error instanceof PresageError && error.data.hangs === true;

interface Call {
  ticks: number;
  start(): void;
  reject(error: PresageError): void;
}

/** The calls of one thread to one disk. */
export class DiskCalls {
  /** This disk's share of the pool. */
  runningMax: number;
  readonly #path: string;
  readonly #running = new Set<Call>();
  readonly #waiting = new Set<Call>();
  readonly #cleanups: (() => Promise<unknown>)[] = [];
  #timer: NodeJS.Timeout | undefined;
  #hang: PresageError | undefined;

  constructor(path: string, runningMax: number) {
    this.#path = path;
    this.runningMax = runningMax;
  }

  get #usual(): number {
    return Math.min(USUAL_CALLS, this.runningMax);
  }

  get isHanging(): boolean {
    return this.#hang !== undefined;
  }

  /** `work` must not wait for another call. `undo` gets a result that comes too late, such as an open file. */
  run<T>(work: () => Promise<T>, undo?: (late: T) => Promise<unknown>): Promise<T> {
    if (this.#hang) return Promise.reject(this.#hang);
    return new Promise((done, reject) => {
      const start = async (): Promise<void> => {
        this.#running.add(call);
        try {
          const result = await work();
          if (this.#hang) await undo?.(result);
          done(result);
        } catch (error) {
          reject(error);
        }
        this.#ended(call);
      };
      const call = { ticks: 0, start, reject };
      this.#timer ??= setInterval(() => this.#tick(), TICK_MS).unref();
      if (this.#running.size < this.#usual) void start();
      else this.#waiting.add(call);
    });
  }

  /**
   * Closes or deletes a file, and ignores errors. On a disk that hangs, this resolves, and the work is done later: an
   * overdue call may still use the number of the file.
   */
  async cleanUp(work: () => Promise<unknown>): Promise<void> {
    let hasBegun = false;
    await this.run(() => {
      hasBegun = true;
      return work();
    }).catch(() => hasBegun || this.#cleanups.push(work));
  }

  #ended(call: Call): void {
    const [oldest = call] = this.#running;
    this.#running.delete(call);
    const limit =
      oldest.ticks <= PROMPT_TICKS ? Math.min(this.runningMax, this.#running.size + 2) : this.#usual;
    for (const next of this.#waiting) {
      if (this.#running.size >= limit) break;
      this.#waiting.delete(next);
      next.start();
    }
    if (this.#running.size > 0) return;
    this.#hang = undefined;
    for (const work of this.#cleanups.splice(0)) void this.cleanUp(work);
  }

  #tick(): void {
    for (const call of this.#running) call.ticks += 1;
    const [oldest] = this.#running;
    if (oldest && oldest.ticks <= DEADLINE_TICKS) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
    if (!oldest) return;
    this.#hang = new PresageError('STORE_IO', `${this.#path}: ${HANGS}`, { hangs: true });
    for (const call of [...this.#running, ...this.#waiting]) call.reject(this.#hang);
    this.#waiting.clear();
  }
}

/** Shares of the pool: for the disks in the main thread, for the disks in all other threads, and for reads of the database. */
const SHARES = { main: 1 / 2, others: 1 / 4, database: 1 / 16 };

export function threadsFor(user: keyof typeof SHARES): number {
  const threads = SHARES[user] * (Number(process.env.UV_THREADPOOL_SIZE) || 4);
  return Math.max(1, Math.floor(user === 'others' ? threads / availableParallelism() : threads));
}

/** The pool belongs to the process, so all users of a directory must share its calls. */
const known = new Map<string, DiskCalls>();

/** Returns the calls to a directory of the store. The directories divide their share, because all may hang at once. */
export function callsTo(directory: string): DiskCalls {
  const path = resolve(directory);
  return known.getOrInsertComputed(path, () => {
    const share = Math.max(1, Math.floor(threadsFor(isMainThread ? 'main' : 'others') / (known.size + 1)));
    for (const other of known.values()) other.runningMax = share;
    return new DiskCalls(path, share);
  });
}

/** Gives the calls of a folder their deadline. */
export const guarded = (disk: Disk, calls: DiskCalls): Disk => ({
  files: () => disk.files(),
  open: async (name) =>
    guardedFile(
      await calls.run(
        () => disk.open(name),
        (late) => late.close(),
      ),
      calls,
    ),
  remove: (name) => calls.run(() => disk.remove(name)),
});

const guardedFile = (file: DiskFile, calls: DiskCalls): DiskFile => ({
  isDeleted: () => !calls.isHanging && file.isDeleted?.() === true,
  readNow: (bytes, position) => file.readNow?.(bytes, position) === true,
  read: (bytes, position) =>
    file.readNow?.(bytes, position)
      ? Promise.resolve(bytes.length)
      : calls.run(() => file.read(bytes, position)),
  write: (bytes, position) => calls.run(() => file.write(bytes, position)),
  sync: () => calls.run(() => file.sync()),
  close: () => calls.cleanUp(() => file.close()),
});
