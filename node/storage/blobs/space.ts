import { PresageError } from '../../../protocol/errors.ts';

/** Asks the owner of the contents to delete some until `bytes` more fit; it may free less, or nothing. */
export type FreeSpace = (bytes: number) => Promise<void>;

/** Bytes on disk against the budget. Space is reserved before it is written. */
export class BlobSpace {
  readonly #budget: number;
  readonly #freeSpace: FreeSpace | undefined;
  readonly #usedElsewhere: () => number;
  #used = 0;

  /** `usedElsewhere`: bytes of the budget that are used for other things than blobs. */
  constructor(budget: number, freeSpace: FreeSpace | undefined, usedElsewhere: () => number = () => 0) {
    this.#budget = budget;
    this.#freeSpace = freeSpace;
    this.#usedElsewhere = usedElsewhere;
  }

  get used(): number {
    return this.#used;
  }

  /** Takes note of what is on disk already. */
  add(bytes: number): void {
    this.#used += bytes;
  }

  release(bytes: number): void {
    this.#used -= bytes;
  }

  /** Reserves `bytes`, asking the owner to make room first if they do not fit. Fails with `STORE_FULL`. */
  async reserve(bytes: number): Promise<void> {
    const excess = () => this.#used + this.#usedElsewhere() + bytes - this.#budget;
    if (excess() > 0) await this.freeSpace(excess());
    if (excess() > 0)
      throw new PresageError('STORE_FULL', `${bytes} bytes do not fit into the storage budget`, {
        used: this.#used,
        budget: this.#budget,
      });
    this.#used += bytes;
  }

  /** Asks the owner for room; a failing owner frees nothing. */
  async freeSpace(bytes: number): Promise<void> {
    await this.#freeSpace?.(bytes).catch(() => undefined);
  }
}
