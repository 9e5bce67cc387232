import { createHash } from 'node:crypto';
import { forEachSlot, newBits, setBit } from './bitfield.ts';
import { type Digest, ECHO_BLOCK_SLOTS, type EchoBlock, type SlotDigest } from './messages.ts';

/** Largest roster whose ECHOs list the ids. In larger ones, the lists would be most of the traffic. */
export const COMPACT_ABOVE = 64;
/** Maximum number of ECHOs of one sender that wait for PROPOSEs, per block of slots. */
const WAITING = 8;
/** Maximum number of cached digests. Correct senders need few, and others must not fill the memory. */
const DIGESTS = 1_024;

function digestOf(height: number, block: number, ids: readonly Digest[]): Digest {
  const place = Buffer.alloc(12);
  place.writeBigUInt64BE(BigInt(height));
  place.writeUInt32BE(block, 8);
  const hash = createHash('sha256').update(place);
  for (const id of ids) hash.update(id, 'hex');
  return hash.digest('hex');
}

/** Encodes ECHOs compactly: one digest for all ids of a block of slots. */
export function blocksOf(height: number, echoes: readonly SlotDigest[]): EchoBlock[] {
  const byBlock = Map.groupBy(echoes, ([slot]) => Math.floor(slot / ECHO_BLOCK_SLOTS));
  return [...byBlock].map(([block, pairs]): EchoBlock => {
    const slots = newBits(ECHO_BLOCK_SLOTS);
    for (const [slot] of pairs) setBit(slots, slot % ECHO_BLOCK_SLOTS);
    const ids = pairs.sort(([a], [b]) => a - b).map(([, id]) => id);
    return [block, slots, digestOf(height, block, ids)];
  });
}

interface Waiting {
  readonly sender: number;
  readonly slots: readonly number[];
  readonly hash: Digest;
}
/** A compact ECHO with its ids. */
export type ResolvedEcho = readonly [sender: number, echoes: readonly SlotDigest[]];

/**
 * Resolves compact ECHOs to the ids that were proposed to this PoP. A block waits until all its proposals have arrived.
 * If the digest does not match, for example because a member sent two proposals, the block is ignored. The sender's
 * next resend lists the ids.
 */
export class CompactEchoes {
  readonly #height: number;
  readonly #size: number;
  readonly #known: (slot: number) => Digest | undefined;
  readonly #waiting = new Map<number, Waiting[]>();
  /** Digests by block and slots. Most senders echo the same proposals. */
  readonly #digests = new Map<string, Digest>();

  /** `known`: returns the id of a slot's proposal. Once defined, it must not change. */
  constructor(height: number, size: number, known: (slot: number) => Digest | undefined) {
    this.#height = height;
    this.#size = size;
    this.#known = known;
  }

  receive(sender: number, blocks: readonly EchoBlock[]): ResolvedEcho[] {
    const resolved: ResolvedEcho[] = [];
    for (const [block, bits, hash] of blocks) {
      const slots: number[] = [];
      forEachSlot(bits, ECHO_BLOCK_SLOTS, (bit) => slots.push(block * ECHO_BLOCK_SLOTS + bit));
      if (slots.length === 0 || slots.some((slot) => slot >= this.#size)) continue;
      const echo: Waiting = { sender, slots, hash };
      const echoes = this.#echoesOf(slots);
      if (echoes) resolved.push(...this.#resolve(block, echo, echoes));
      else this.#wait(block, echo);
    }
    return resolved;
  }

  /** Resolves the blocks that were waiting for the proposal of `slot`. */
  proposed(slot: number): ResolvedEcho[] {
    const block = Math.floor(slot / ECHO_BLOCK_SLOTS);
    const waiting = this.#waiting.get(block);
    if (!waiting) return [];
    const resolved: ResolvedEcho[] = [];
    const left = waiting.filter((echo) => {
      const echoes = this.#echoesOf(echo.slots);
      if (echoes) resolved.push(...this.#resolve(block, echo, echoes));
      return !echoes;
    });
    this.#waiting.set(block, left);
    return resolved;
  }

  /** The ids of these slots; undefined while one is missing. */
  #echoesOf(slots: readonly number[]): SlotDigest[] | undefined {
    const echoes: SlotDigest[] = [];
    for (const slot of slots) {
      const id = this.#known(slot);
      if (id === undefined) return undefined;
      echoes.push([slot, id]);
    }
    return echoes;
  }

  #resolve(block: number, { sender, slots, hash }: Waiting, echoes: readonly SlotDigest[]): ResolvedEcho[] {
    const key = `${block} ${slots.join()}`;
    let digest = this.#digests.get(key);
    if (digest === undefined) {
      const ids = echoes.map(([, id]) => id);
      digest = digestOf(this.#height, block, ids);
      if (this.#digests.size < DIGESTS) this.#digests.set(key, digest);
    }
    return digest === hash ? [[sender, echoes]] : [];
  }

  #wait(block: number, one: Waiting): void {
    const waiting = this.#waiting.get(block) ?? [];
    const oldest = waiting.findIndex(({ sender }) => sender === one.sender);
    const count = waiting.filter(({ sender }) => sender === one.sender).length;
    if (count >= WAITING) waiting.splice(oldest, 1);
    waiting.push(one);
    this.#waiting.set(block, waiting);
  }
}
