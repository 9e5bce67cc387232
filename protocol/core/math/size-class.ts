/**
 * Sizes of content on a logarithmic scale with eight classes per power of two. PoPs that received slightly different
 * versions of a resource then mostly report the same class, which takes two bytes. The size of a class is at most an
 * eighth above the true size, and never below.
 */

/** The highest class: 2⁴⁰ bytes. */
export const SIZE_CLASS_MAX = 8 * 40;

/** The lowest class whose size is at least `bytes`. */
export function sizeClassOf(bytes: number): number {
  let low = 0;
  let high = SIZE_CLASS_MAX;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sizeOfClass(middle) >= bytes) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** Size of class c, bytes: c below 8, otherwise (8 + c mod 8) · 2^(⌊c / 8⌋ − 1). */
export function sizeOfClass(sizeClass: number): number {
  if (sizeClass < 8) return sizeClass;
  let bytes = 8 + (sizeClass & 7);
  for (let octave = (sizeClass >> 3) - 1; octave > 0; octave -= 1) bytes *= 2;
  return bytes;
}
