/** Reads the sums of a row of the table `traffic`. Version 1 has fewer figures for each name; the others are 0. */
export function widenSums(sums: readonly number[], names: number, width: number): number[] {
  const stored = sums.length / names;
  return Array.from({ length: names * width }, (_, at) =>
    at % width < stored ? (sums[Math.floor(at / width) * stored + (at % width)] ?? 0) : 0,
  );
}
