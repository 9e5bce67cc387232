import type { PresageError } from '../../../protocol/core/errors.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { type DiskCalls, isHang } from './calls.ts';
import { DiskSpace } from './space.ts';

/** Errors within a time, ms, after which a disk is given up. */
const FAILURE = { errors: 8, withinMs: 60_000 };
/** Errors of the system that say nothing about a disk. */
const NOT_OF_DISK: readonly unknown[] = ['EMFILE', 'ENFILE', 'ENOMEM', 'ENOENT'];

export interface DiskSupervisor {
  /** Monotonic ms. */
  now(): number;
  /** Records durably that a disk misses all further deletions. Returns false if that has failed. */
  giveUp(disk: number, error: PresageError): boolean;
}

/** The disks of a store, by number: which one takes a new file, and which ones have failed. */
export class DiskSet {
  readonly spaces: readonly DiskSpace[];
  /** Simulated disks have none. */
  readonly calls: readonly DiskCalls[];
  /** Called when a disk is given up. */
  onFailure: (disk: number) => void = () => undefined;
  readonly #supervisor: DiskSupervisor | undefined;
  readonly #errorsAt: number[][];
  #working: readonly number[];

  /** `budgets`: bytes that the store may take on each disk. */
  constructor(
    budgets: readonly number[],
    calls: readonly DiskCalls[] = [],
    supervisor?: DiskSupervisor,
    working = [...budgets.keys()],
  ) {
    this.calls = calls;
    this.spaces = budgets.map((budget) => new DiskSpace(budget));
    this.#supervisor = supervisor;
    this.#errorsAt = budgets.map(() => []);
    this.#working = working;
  }

  get working(): readonly number[] {
    return this.#working;
  }

  /** The working disks that do not answer. They keep their files, and their deletions wait for them. */
  get hanging(): readonly number[] {
    return this.#working.filter((disk) => this.calls[disk]?.isHanging);
  }

  /** Chooses a working disk for a name, in proportion to the budgets (weighted rendezvous hashing). */
  choose(name: string): number {
    const score = (disk: number): number =>
      Math.log((hash32(name, disk + 1) + 1) / 2 ** 32) / this.spaces[disk]!.budget;
    const answering = this.#working.filter((disk) => !this.calls[disk]?.isHanging);
    return (answering.length > 0 ? answering : this.#working).reduce((best, disk) =>
      score(disk) > score(best) ? disk : best,
    );
  }

  /**
   * Counts a failed read or write. Returns whether its file should count as lost, so that it is stored anew. The last
   * disk keeps its files and is never given up, because it may recover.
   */
  report(disk: number, error: PresageError): boolean {
    if (error.code !== 'STORE_IO' || isHang(error) || NOT_OF_DISK.includes(error.data.code)) return false;
    if (!this.#working.includes(disk)) return true;
    if (!this.#supervisor || this.#working.length === 1) return false;
    const now = this.#supervisor.now();
    const recent = [...this.#errorsAt[disk]!.filter((at) => at > now - FAILURE.withinMs), now];
    this.#errorsAt[disk] = recent.length < FAILURE.errors ? recent : [];
    if (recent.length >= FAILURE.errors && this.#supervisor.giveUp(disk, error)) this.remove(disk);
    return true;
  }

  /** Uses a disk that has returned. */
  add(disk: number): void {
    this.#working = [...this.#working, disk].sort((a, b) => a - b);
  }

  /** Stops using a disk that is not the last one. */
  remove(disk: number): void {
    this.#working = this.#working.filter((other) => other !== disk);
    this.onFailure(disk);
  }
}
