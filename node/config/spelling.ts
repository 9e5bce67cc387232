/** Maximum edit distance of a suggestion, as a share of the typed word's length. */
const DISTANCE_SHARE = 0.4;

/** Returns the known word that is most similar to `typed`, or `undefined` if none is close. */
export function nearest(typed: string, known: readonly string[]): string | undefined {
  const word = typed.toLowerCase();
  let best: string | undefined;
  let bestDistance = Math.max(1, Math.floor(word.length * DISTANCE_SHARE)) + 1;
  for (const candidate of known) {
    // Omitting the section is a common mistake: `budget` for `storage.budget`.
    const tail = candidate.split(/[.-]/).at(-1)?.toLowerCase() === word;
    const distance = tail ? 1 : editDistance(word.slice(0, 64), candidate.toLowerCase());
    if (distance < bestDistance) {
      best = candidate;
      bestDistance = distance;
    }
  }
  return best;
}

/** Returns the Levenshtein distance between two words. */
export function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, index) => index);
  for (let i = 1; i <= a.length; i += 1) {
    const next = [i];
    for (let j = 1; j <= b.length; j += 1) {
      const substitution = (row[j - 1] ?? 0) + (a[i - 1] === b[j - 1] ? 0 : 1);
      next.push(Math.min((row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1, substitution));
    }
    row = next;
  }
  return row[b.length] ?? 0;
}
