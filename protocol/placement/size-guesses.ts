import { BoundedMap } from '../core/bounded-map.ts';

const KINDS_MAX = 16_384;
/** Folders that a host must have shown, before their first sizes say something about a further folder. */
const FOLDERS_MIN = 4;
/** Number of sizes that are kept for each kind. */
export const SIZES_MAX = 8;

/** Returns two kinds of a key: its host and extension, with its first folder and with any. */
function kindsOf(key: string): { readonly own: string; readonly anyFolder: string } {
  const [path = ''] = key.split('?', 1);
  const [folder, host] = /^([^/]*)\/(?:[^/]{0,64}\/)?/.exec(path) ?? [];
  const extension = /\.\w{1,8}$/.exec(path)?.[0] ?? '';
  return { own: `${folder} ${extension}`, anyFolder: `${host} ${extension}` };
}

/** Guesses the size of a file that no PoP has, from the files with similar URLs. */
export class SizeGuesses {
  readonly #sizes = new BoundedMap<string, readonly number[]>(KINDS_MAX);

  /** Returns the sizes of the last similar files that were stored. Some sites have a new folder in every URL. */
  recent(key: string): readonly number[] {
    const { own, anyFolder } = kindsOf(key);
    const firsts = this.#sizes.get(anyFolder) ?? [];
    return this.#sizes.get(own) ?? (firsts.length >= FOLDERS_MIN ? firsts : []);
  }

  record(key: string, size: number): void {
    const { own, anyFolder } = kindsOf(key);
    for (const kind of this.#sizes.has(own) ? [own] : [own, anyFolder])
      this.#sizes.set(kind, [...(this.#sizes.get(kind)?.slice(1 - SIZES_MAX) ?? []), size]);
  }
}
