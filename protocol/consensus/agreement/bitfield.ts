/**
 * A set of slots as a bit-vector of ⌈n/8⌉ bytes, least significant bit first. On the wire the empty set may also be
 * the empty byte string.
 */
export type Bitfield = Uint8Array;

const bitBytes = (slots: number): number => (slots + 7) >> 3;
export const newBits = (slots: number): Bitfield => new Uint8Array(bitBytes(slots));
export const hasBit = (bits: Bitfield, slot: number): boolean =>
  ((bits[slot >> 3] ?? 0) & (1 << (slot & 7))) !== 0;

/** Adds a slot. Returns false if the set has it already. */
export function setBit(bits: Bitfield, slot: number): boolean {
  if (hasBit(bits, slot)) return false;
  bits[slot >> 3]! |= 1 << (slot & 7);
  return true;
}

/** Copies a set for the wire, where the empty set is the empty byte string. */
export function wireBits(bits: Bitfield): Bitfield {
  for (const byte of bits) if (byte !== 0) return bits.slice();
  return new Uint8Array(0);
}

/** Calls `visit` for each slot that is not in `except`, in ascending order. */
export function forEachSlot(
  bits: Bitfield,
  slots: number,
  visit: (slot: number) => void,
  except?: Bitfield,
): void {
  for (const [at, all] of bits.entries()) {
    let byte = all & ~(except?.[at] ?? 0);
    while (byte !== 0) {
      const low = byte & -byte;
      const slot = at * 8 + 31 - Math.clz32(low);
      if (slot < slots) visit(slot);
      byte ^= low;
    }
  }
}

/** Whether a bitfield from a peer has the right length for `slots` slots. */
export const fits = (bits: Bitfield, slots: number): boolean =>
  bits.length === 0 || bits.length === bitBytes(slots);

/** Copies a set from the wire to one of full length. */
export function fullBits(bits: Bitfield, slots: number): Bitfield {
  const full = newBits(slots);
  full.set(bits.subarray(0, full.length));
  return full;
}
