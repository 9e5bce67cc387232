import { BoundedMap } from '../core/bounded-map.ts';
import type { SiteId } from '../core/ids.ts';

const KINDS_MAX = 16_384;
/** Kinds of URLs that a site must have shown, before their first sizes say something about a further kind. */
const KINDS_MIN = 4;
/** Number of sizes that are kept for each kind. */
export const SIZES_MAX = 8;

/** Returns the host, the first folder and the extension of a key. */
function kindOf(key: string): string {
  const [path = ''] = key.split('?', 1);
  const folder = /^[^/]*\/(?:[^/]{0,64}\/)?/.exec(path)?.[0];
  return `${folder} ${/\.\w{1,8}$/.exec(path)?.[0] ?? ''}`;
}

/** A guess falls at once and rises slowly, so that a few large files do not make clients wait for the small ones. */
const lowEstimate = (before: number | undefined, size: number): number =>
  Math.max(1, Math.min(size, 2 * (before ?? size)));

/** Guesses the size of a file that no PoP has, from the files with similar URLs. */
export class SizeGuesses {
  readonly #kinds = new BoundedMap<string, { readonly low: number; readonly sizes: readonly number[] }>(
    KINDS_MAX,
  );
  /** The first files of the kinds of each site. Some sites have a new folder in every URL. */
  readonly #firsts = new BoundedMap<SiteId, { readonly kinds: number; readonly size: number }>(KINDS_MAX);

  /** Returns a size that the file probably reaches, bytes, or `undefined` if nothing is known. */
  of(site: SiteId, key: string): number | undefined {
    const firsts = this.#firsts.get(site);
    return (
      this.#kinds.get(kindOf(key))?.low ?? (firsts && firsts.kinds >= KINDS_MIN ? firsts.size : undefined)
    );
  }

  /** Returns the sizes of the last files with similar URLs that were stored. */
  recent(key: string): readonly number[] {
    return this.#kinds.get(kindOf(key))?.sizes ?? [];
  }

  record(site: SiteId, key: string, size: number): void {
    const kind = kindOf(key);
    const before = this.#kinds.get(kind);
    const sizes = [...(before?.sizes.slice(1 - SIZES_MAX) ?? []), size];
    this.#kinds.set(kind, { low: lowEstimate(before?.low, size), sizes });
    if (before !== undefined) return;
    const firsts = this.#firsts.get(site);
    this.#firsts.set(site, { kinds: (firsts?.kinds ?? 0) + 1, size: lowEstimate(firsts?.size, size) });
  }
}
