/** For each slot a set of senders: those whose votes of one kind have been counted. */
export class SenderSets {
  /** Number of 32-bit words that one set takes. */
  readonly words: number;
  readonly #bits: Uint32Array;

  constructor(size: number) {
    this.words = (size + 31) >>> 5;
    this.#bits = new Uint32Array(size * this.words);
  }

  /** Senders 32·index to 32·index + 31 of a slot's set, as bits. */
  word(slot: number, index: number): number {
    return this.#bits[slot * this.words + index]!;
  }

  has(slot: number, sender: number): boolean {
    return (this.word(slot, sender >>> 5) & (1 << (sender & 31))) !== 0;
  }

  /** Returns false if the set has the sender already. */
  add(slot: number, sender: number): boolean {
    const word = this.word(slot, sender >>> 5);
    const next = (word | (1 << (sender & 31))) >>> 0;
    this.#bits[slot * this.words + (sender >>> 5)] = next;
    return next !== word;
  }
}
