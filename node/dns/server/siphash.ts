/** A key of 16 bytes as four little-endian words. */
export type SipKey = readonly [number, number, number, number];

/** A mutable 64-bit word as two signed halves. `bigint` would allocate for every operation. */
class Word64 {
  low = 0;
  high = 0;

  set(low: number, high: number): void {
    this.low = low;
    this.high = high;
  }

  add(other: Word64): void {
    const low = (this.low + other.low) | 0;
    this.high = (this.high + other.high + Number(low >>> 0 < this.low >>> 0)) | 0;
    this.low = low;
  }

  /** Rotates left by 1 to 31 bits, then XORs with `other`. */
  mix(bits: number, other: Word64): void {
    const { low, high } = this;
    this.low = ((low << bits) | (high >>> (32 - bits))) ^ other.low;
    this.high = ((high << bits) | (low >>> (32 - bits))) ^ other.high;
  }
}

const [v0, v1, v2, v3] = [new Word64(), new Word64(), new Word64(), new Word64()];
const result: [number, number] = [0, 0];

/**
 * Computes SipHash-2-4 (Aumasson and Bernstein 2012) of the first `length` bytes. Returns the low and high 32 bits in a
 * pair that the next call overwrites.
 */
export function sipHash24(key: SipKey, bytes: Uint8Array, length: number): readonly [number, number] {
  v0.set(0x70736575 ^ key[0], 0x736f6d65 ^ key[1]);
  v1.set(0x6e646f6d ^ key[2], 0x646f7261 ^ key[3]);
  v2.set(0x6e657261 ^ key[0], 0x6c796765 ^ key[1]);
  v3.set(0x79746573 ^ key[2], 0x74656462 ^ key[3]);
  const whole = length - (length % 8);
  for (let at = 0; at < whole; at += 8) absorb(word(bytes, at, 4), word(bytes, at + 4, 4));
  const rest = length - whole;
  absorb(
    word(bytes, whole, Math.min(4, rest)),
    word(bytes, whole + 4, Math.max(0, rest - 4)) | (length << 24),
  );
  v2.low ^= 0xff;
  for (let i = 0; i < 4; i += 1) round();
  result[0] = (v0.low ^ v1.low ^ v2.low ^ v3.low) >>> 0;
  result[1] = (v0.high ^ v1.high ^ v2.high ^ v3.high) >>> 0;
  return result;
}

function word(bytes: Uint8Array, at: number, count: number): number {
  let value = 0;
  for (let i = 0; i < count; i += 1) value |= bytes[at + i]! << (8 * i);
  return value;
}

function absorb(low: number, high: number): void {
  v3.set(v3.low ^ low, v3.high ^ high);
  round();
  round();
  v0.set(v0.low ^ low, v0.high ^ high);
}

function round(): void {
  v0.add(v1);
  v1.mix(13, v0);
  v0.set(v0.high, v0.low);
  v2.add(v3);
  v3.mix(16, v2);
  v0.add(v3);
  v3.mix(21, v0);
  v2.add(v1);
  v1.mix(17, v2);
  v2.set(v2.high, v2.low);
}
