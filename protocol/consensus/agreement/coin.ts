import { createHash } from 'node:crypto';
import { hasBit } from './bitfield.ts';

export type Bit = 0 | 1;
export const not = (bit: Bit): Bit => (bit === 0 ? 1 : 0);

/** Number of slots whose bits come from one digest. */
const SLOTS = 256;

/**
 * The common coin of one height, the same at all correct PoPs. Safety does not need it to be unpredictable. Round 0
 * favors the likely value: a PoP that was included last time is included again. Round 1 is the opposite, so a unanimous
 * slot takes at most two rounds. Later rounds are bits of SHA-256(chain(h−1) ‖ h ‖ r ‖ j div 256).
 */
export class Coin {
  readonly #chain: Uint8Array;
  readonly #height: number;
  readonly #favored: readonly boolean[];
  readonly #digests = new Map<string, Uint8Array>();

  /**
   * @param chain hash of the previous header
   * @param favored by slot, whether the PoP was included at the previous height or is new
   */
  constructor(chain: Uint8Array, height: number, favored: readonly boolean[]) {
    this.#chain = chain;
    this.#height = height;
    this.#favored = favored;
  }

  toss(round: number, slot: number): Bit {
    if (round < 2) return (this.#favored[slot] === true) === (round === 0) ? 1 : 0;
    const digest = this.#digest(round, Math.floor(slot / SLOTS));
    const bit = slot % SLOTS;
    return hasBit(digest, bit) ? 1 : 0;
  }

  #digest(round: number, block: number): Uint8Array {
    const key = `${round}/${block}`;
    const known = this.#digests.get(key);
    if (known) return known;
    const numbers = Buffer.alloc(16);
    numbers.writeBigUInt64BE(BigInt(this.#height));
    numbers.writeUInt32BE(round, 8);
    numbers.writeUInt32BE(block, 12);
    const digest = createHash('sha256').update(this.#chain).update(numbers).digest();
    this.#digests.set(key, digest);
    return digest;
  }
}
