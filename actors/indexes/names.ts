import { zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import { NAMES_BYTES_MAX } from '../../protocol/demand/watch.ts';
import { PresageError } from '../../protocol/errors.ts';
import type { ResourceKey } from '../../protocol/ids.ts';

/** Maximum size of the names before compression, bytes. */
const TEXT_BYTES_MAX = 24 * 1024 * 1024;

/** The files of one version of an index. */
export class Names {
  /** The series of each file, or an empty text. */
  readonly #series = new Map<ResourceKey, string>();
  readonly #last = new Map<string, ResourceKey>();
  #length = 0;

  /** Yields between short steps. Damaged bytes count as no version. */
  static *unpack(packed: Uint8Array): Generator<void, Names | undefined> {
    const names = new Names();
    try {
      const text = zstdDecompressSync(packed, { maxOutputLength: TEXT_BYTES_MAX }).toString();
      for (const [, key, series] of text.matchAll(/^(\S+) (.*)$/gm)) {
        names.add(key as ResourceKey, series);
        if (names.size % 512 === 0) yield;
      }
      return names;
    } catch {
      return undefined;
    }
  }

  get size(): number {
    return this.#series.size;
  }

  has(key: ResourceKey): boolean {
    return this.#series.has(key);
  }

  /** Returns the file of a series that was listed last. */
  lastOf(series: string | undefined): ResourceKey | undefined {
    return series ? this.#last.get(series) : undefined;
  }

  /** Throws `CONTENT_TOO_LARGE`. */
  add(key: ResourceKey, series = ''): void {
    this.#length += key.length + Buffer.byteLength(series) + 2;
    if (this.#length > TEXT_BYTES_MAX) throw tooLarge();
    this.#series.set(key, series);
    this.#last.set(series, key);
  }

  /** Adds the files of an earlier version that this one lacks. */
  keep(earlier: Names): void {
    for (const [key, series] of earlier.#series) if (!this.has(key)) this.add(key, series);
  }

  /** Throws `CONTENT_TOO_LARGE`. */
  pack(): Uint8Array {
    const packed = zstdCompressSync(
      Array.from(this.#series, ([key, series]) => `${key} ${series}`).join('\n'),
    );
    if (packed.length > NAMES_BYTES_MAX) throw tooLarge();
    return packed;
  }
}

const tooLarge = () =>
  new PresageError('CONTENT_TOO_LARGE', 'the index names too many files to remember them');
