import { PresageError } from '../errors.ts';

/**
 * Arithmetic with the same result on every machine, for the agreed state. Integers below 2⁵³ are exact as IEEE 754
 * doubles. Logarithms, powers and collation differ between JavaScript engines, so they must not be used there.
 */

/** Maximum of an agreed value, such as a forecast in thousandths of a request. */
export const VALUE_MAX = 0x7fff_ffff;

/** `a · b`. Throws `INTERNAL` if the product is not exact. Callers limit their values so that it is. */
export function product(a: number, b: number): number {
  const result = a * b;
  if (!Number.isSafeInteger(result)) throw new PresageError('INTERNAL', `inexact product: ${a} × ${b}`);
  return result;
}

/** `⌊a ÷ b⌋` of non-negative integers, b > 0. */
export const quotient = (a: number, b: number): number => Math.floor(a / b);

/** Compares ids and names, which are ASCII, by their bytes. */
export const byBytes = (a: string, b: string): number => (a < b ? -1 : a > b ? 1 : 0);

/** Number of set bits in a 32-bit word. */
export function countBits(word: number): number {
  let x = word - ((word >>> 1) & 0x55555555);
  x = (x & 0x33333333) + ((x >>> 2) & 0x33333333);
  return Math.imul((x + (x >>> 4)) & 0x0f0f0f0f, 0x01010101) >>> 24;
}
