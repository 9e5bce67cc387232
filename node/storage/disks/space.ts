import { PresageError } from '../../../protocol/core/errors.ts';
import { CHUNK_BYTES, type StoreOptions } from '../../../protocol/core/ports/blobs.ts';

/** Share of the budget up to which bodies that arrive together may evict other files. */
const ARRIVING_SHARE = 1 / 4;
/** Share of the budget that larger ones leave free. The evictor starts before the disk is full, and cannot evict them. */
const MARGIN_SHARE = 1 / 16;

/** Bytes to free at least if the file system is full. Any amount deletes a file, which frees an inode too. */
const FREED_BYTES_MIN = 1 << 20;
/** Number of evictions for one call. Another writer may take what was freed, and a new folder needs an inode of its own. */
const EVICTIONS_MAX = 4;

/** Whether an error code of the system says that a disk or a quota has no blocks or no inodes left. */
export const isOutOfSpace = (code: unknown): boolean => code === 'ENOSPC' || code === 'EDQUOT';

/** A part of the store that keeps files on a disk. */
export interface SpaceUser {
  /** Bytes of the budget that it takes, without its reservations. */
  bytes(): number;
  /** Frees `bytes`, or as much as possible, and returns how much that was. */
  free(bytes: number): Promise<number>;
  /** Frees inodes that hold no content, and returns whether there were any. Never throws. */
  freeInodes?(): Promise<boolean>;
}

/** Counts the bytes of one body that is being written. */
export interface ArrivingBody {
  /** Throws `CONTENT_TOO_LARGE` if such bodies would evict beyond their share. */
  add(bytes: number): void;
  end(isKept: boolean): void;
}

interface Waiter extends PromiseWithResolvers<void> {
  readonly bytes: number;
}

/** The budget of a disk. Blobs and entries get their space before they are written, in the order in which they ask. */
export class DiskSpace {
  readonly budget: number;
  /** Whether the last call of `withRoom` has failed for lack of space. */
  isExhausted = false;
  readonly #users: SpaceUser[] = [];
  readonly #waiters: Waiter[] = [];
  #reserved = 0;
  #awaited = 0;
  /** Bytes of the bodies without a length: those that are arriving, and all that were ever finished. */
  readonly #unsized = { arriving: 0, finished: 0 };
  /** The large bodies with a length that are arriving. */
  readonly #sized = new Set<{ readonly size: number; written: number }>();

  constructor(budget: number) {
    this.budget = budget;
  }

  /** Bytes of files that are unfinished, or being deleted. */
  get reserved(): number {
    return this.#reserved;
  }

  /** Bytes for which writers are waiting. */
  get awaited(): number {
    return this.#awaited;
  }

  /** Bytes of the budget that nothing takes. Negative if the budget was lowered. */
  get left(): number {
    return this.#users.reduce((left, user) => left - user.bytes(), this.budget - this.#reserved);
  }

  /** Users are asked to free space in the order in which they have joined. */
  join(user: SpaceUser): void {
    this.#users.push(user);
  }

  /** Whether `bytes` can be taken at once. Free space does not count while earlier writers wait for it. */
  hasRoom(bytes: number): boolean {
    return this.#waiters.length === 0 && bytes <= this.left;
  }

  /** Reserves bytes that are already on disk. */
  add(bytes: number): void {
    this.#reserved += bytes;
  }

  release(bytes: number): void {
    this.#reserved -= bytes;
  }

  /** Reserves `bytes`, evicting first if they do not fit. Throws `STORE_FULL` if no eviction can make them fit. */
  async reserve(bytes: number): Promise<void> {
    if (this.hasRoom(bytes)) return this.add(bytes);
    if (bytes > this.budget) throw this.#refusal(bytes);
    const waiter = { bytes, ...Promise.withResolvers<void>() };
    this.#awaited += bytes;
    if (this.#waiters.push(waiter) === 1) void this.#serve();
    return waiter.promise;
  }

  /** Returns the count that keeps a body, with those that arrive beside it, from emptying the store. A slice needs none. */
  begin(options: StoreOptions | undefined): ArrivingBody | undefined {
    const { isUnsized, optionalBytes = 0 } = options ?? {};
    if (isUnsized) return this.beginUnsized();
    return optionalBytes > CHUNK_BYTES ? this.beginSized(optionalBytes) : undefined;
  }

  /**
   * Begins a body without a length. With all that overlap it, it may fill the space that is free now, or else their share.
   * One that exceeds the store would otherwise empty it, and still not fit. Space that is free later does not count,
   * because the evictor frees it ahead of the writers.
   */
  beginUnsized(): ArrivingBody {
    const all = this.#unsized;
    const most =
      all.finished + Math.max(this.left - MARGIN_SHARE * this.budget, ARRIVING_SHARE * this.budget);
    let own = 0;
    return {
      add(bytes) {
        if (all.finished + all.arriving + bytes > most)
          throw new PresageError(
            'CONTENT_TOO_LARGE',
            'a body without a length does not fit into the free space',
          );
        all.arriving += bytes;
        own += bytes;
      },
      end(isKept) {
        all.arriving -= own;
        if (isKept) all.finished += own;
        own = 0;
      },
    };
  }

  /**
   * Whether a large body with a length is accepted now: if it arrives alone, fits into the free space, or stays within the share
   * with the others. None of them can be evicted yet, so a few archives would otherwise displace all popular files. Each counts
   * at most as much as this one, so that one huge download does not keep smaller files out of the store.
   */
  admits(size: number): boolean {
    let [together, unwritten] = [size, size];
    for (const other of this.#sized) {
      together += Math.min(size, other.size);
      unwritten += other.size - other.written;
    }
    return (
      this.#sized.size === 0 ||
      together <= ARRIVING_SHARE * this.budget ||
      unwritten <= this.left - MARGIN_SHARE * this.budget
    );
  }

  /** Begins such a body. */
  beginSized(size: number): ArrivingBody {
    const [all, isAccepted] = [this.#sized, this.admits(size)];
    const own = { size, written: 0 };
    if (isAccepted) all.add(own);
    return {
      add(bytes) {
        if (!isAccepted)
          throw new PresageError(
            'CONTENT_TOO_LARGE',
            'the bodies that arrive together do not fit into the free space',
          );
        own.written += bytes;
      },
      end: () => void all.delete(own),
    };
  }

  /** Frees `bytes`, or as much as possible, and returns how much that was. Never throws. */
  async free(bytes: number): Promise<number> {
    let freed = 0;
    for (const user of this.#users) if (freed < bytes) freed += await user.free(bytes - freed).catch(() => 0);
    return freed;
  }

  /** Makes room on a file system that has no blocks or no inodes left. Returns whether anything was deleted. */
  async relieve(bytes: number): Promise<boolean> {
    for (const user of this.#users) if (await user.freeInodes?.()) return true;
    return (await this.free(bytes)) > 0;
  }

  /**
   * Runs a call that creates, renames or writes a file. The file system can run out of blocks or inodes although the budget
   * has room. This then evicts, and repeats the call.
   */
  async withRoom<T>(call: () => Promise<T>, bytes = 0): Promise<T> {
    for (let evictions = 0; ; evictions += 1)
      try {
        const result = await call();
        this.isExhausted = false;
        return result;
      } catch (error) {
        if (!isOutOfSpace((error as NodeJS.ErrnoException).code)) throw error;
        if (evictions < EVICTIONS_MAX && (await this.relieve(Math.max(bytes, FREED_BYTES_MIN)))) continue;
        this.isExhausted = true;
        throw error;
      }
  }

  async #serve(): Promise<void> {
    for (let first = this.#waiters[0]; first; first = this.#waiters[0]) {
      const { bytes } = first;
      while (bytes > this.left && (await this.free(bytes - this.left)) > 0);
      this.#waiters.shift();
      this.#awaited -= bytes;
      if (bytes > this.left) first.reject(this.#refusal(bytes));
      else first.resolve(this.add(bytes));
    }
  }

  #refusal(bytes: number): PresageError {
    return new PresageError('STORE_FULL', `${bytes} bytes do not fit into the storage budget`, {
      used: this.budget - this.left,
      budget: this.budget,
    });
  }
}
