import { hash } from 'node:crypto';
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { NAMES_BYTES_MAX } from '../../../protocol/demand/watch.ts';
import { Marks, recordsIn } from './marks.ts';

/** Maximum size of the names as text, bytes. */
const TEXT_BYTES_MAX = 24 * 1024 * 1024;
/** Maximum number of files with those that `follow` keeps, and the number up to which their names are kept. */
const FILES_MAX = 3_000_000;
const NAMED_MAX = 250_000;
/** Number of removed files whose marks are kept. A publisher may replace a package by removing it and adding it again. */
const REMOVED_MAX = 2_048;
const ID_DIGITS = 12;
/** Files per step. */
const STEP = 512;
/** First bytes of the forms other than text in zstd. Releases up to 27ecf3a2 take these forms for no version. */
const RECORDS = 1;
const REMARKED = 2;
/** The first of several parts; see `IndexVersions`. */
export const DIVIDED = 3;
/** Names that cannot be unpacked. */
export const UNREAD = Uint8Array.of(0, 0, 0, 0);
const REMARK_MAX = 400;
/** A file with its series and its mark, or the id and mark of a removed one. Old releases skip lines without a blank. */
const LINES = /^(?:(\S+) (.*)(?:\n#([\da-f]{1,8}))?|-([\da-f]{1,12})#([\da-f]{1,8}))$/gm;

/** Returns the number that stands for a file. */
export const idOf = (key: ResourceKey): number =>
  Number.parseInt(hash('sha256', key).slice(0, ID_DIGITS), 16);

/** Shortens the hash of a content to 32 bits, of which the last four tell the algorithm. Returns 0 for no hash. */
export const markOf = (hex: string | undefined): number =>
  hex ? 16 * Number.parseInt(hex.slice(0, 7), 16) + (hex.length >> 5) : 0;

/**
 * The files of one version of an index. If their names are too large for a version, it has only their ids. It then
 * still tells which files are new or replaced, but not which ones came before them.
 */
export class IndexNames {
  /** The mark of each file, by id. */
  readonly #marks = new Marks();
  readonly #removed = new Marks();
  readonly #last = new Map<string, ResourceKey>();
  /** The text for each file, by id; undefined if that is too large. */
  #lines: Map<number, string> | undefined = new Map();
  #length = 0;

  /** Yields between short steps. Damaged bytes count as no version. */
  static *unpack(packed: Uint8Array): Generator<void, IndexNames | undefined> {
    const names = new IndexNames();
    const { files } = partsOf(packed);
    try {
      yield* files[0] === RECORDS ? names.#readRecords(files) : names.#readText(files);
      return names;
    } catch {
      return undefined;
    }
  }

  *#readText(packed: Buffer): Generator<void, void> {
    const text = zstdDecompressSync(packed, { maxOutputLength: TEXT_BYTES_MAX }).toString();
    let count = 0;
    for (const [, key, series, mark = '0', id = '', lastMark = ''] of text.matchAll(LINES)) {
      if (key) this.add(key as ResourceKey, series, Number.parseInt(mark, 16));
      else this.#removed.set(Number.parseInt(id, 16), Number.parseInt(lastMark, 16));
      if (++count > NAMED_MAX + REMOVED_MAX) throw new RangeError('too many files');
      if (count % STEP === 0) yield;
    }
  }

  *#readRecords(packed: Buffer): Generator<void, void> {
    this.#lines = undefined;
    const removed = packed.readUInt16BE(1);
    let count = 0;
    for (const [id, mark] of recordsIn(packed.subarray(3))) {
      (count < removed ? this.#removed : this.#marks).set(id, mark);
      if (++count > FILES_MAX + REMOVED_MAX) throw new RangeError('too many files');
      if (count % STEP === 0) yield;
    }
  }

  get size(): number {
    return this.#marks.size;
  }

  /** Whether `lastOf` knows the files. */
  get hasNames(): boolean {
    return this.#lines !== undefined;
  }

  /** Yields those of removed files too. */
  *ids(): Generator<number> {
    for (const [id] of this.#removed) yield id;
    for (const [id] of this.#marks) yield id;
  }

  /** Yields each file with its series, in the order of the index. Yields nothing unless it `hasNames`. */
  *files(): Generator<readonly [key: ResourceKey, series: string]> {
    for (const line of this.#lines?.values() ?? []) {
      const [, key = '', series = ''] = /^(\S+) (.*)/.exec(line) ?? [];
      yield [key as ResourceKey, series];
    }
  }

  has(id: number): boolean {
    return this.#marks.get(id) !== undefined;
  }

  /** Whether a file is known with other content. */
  contradicts(id: number, mark: number): boolean {
    const known = this.#marks.get(id) ?? this.#removed.get(id) ?? 0;
    return known !== mark && known % 16 === mark % 16;
  }

  /** Returns the file of a series that was listed last. */
  lastOf(series: string | undefined): ResourceKey | undefined {
    return series ? this.#last.get(series) : undefined;
  }

  add(key: ResourceKey, series = '', mark = 0, id = idOf(key)): void {
    this.#set(id, mark, this.#lines && `${key} ${series}${mark ? `\n#${mark.toString(16)}` : ''}`);
    if (this.#lines) this.#last.set(series, key);
  }

  #set(id: number, mark: number, line: string | undefined): void {
    this.#marks.set(id, mark);
    this.#length += Buffer.byteLength(line ?? '') + 1;
    if (line === undefined || this.#length > TEXT_BYTES_MAX || this.size > NAMED_MAX) this.#lines = undefined;
    else this.#lines?.set(id, line);
  }

  /**
   * Takes over what must be remembered of the version before. Returns the ids of the files that have gone. Of those, it keeps
   * the ones with a mark, or all if they `mayMove` to another index.
   */
  *follow(earlier: IndexNames, mayMove = false): Generator<void, number[]> {
    // Keep the missing files of an index that has lost over half its size. It may be in a rebuild, and its files must
    // not count as new when they return.
    const isRebuilt = this.size < earlier.size / 2 && this.size + earlier.size <= FILES_MAX;
    const gone: number[] = [];
    let count = 0;
    for (const [id, mark] of earlier.#marks) {
      if (++count % STEP === 0) yield;
      if (this.has(id)) continue;
      gone.push(id);
      if (isRebuilt) this.#set(id, mark, earlier.#lines?.get(id));
      else if (mark !== 0 || mayMove) this.#noteRemoved(id, mark);
    }
    for (const [id, mark] of earlier.#removed) if (!this.has(id)) this.#noteRemoved(id, mark);
    return gone;
  }

  #noteRemoved(id: number, mark: number): void {
    if (this.#removed.size < REMOVED_MAX) this.#removed.set(id, mark);
  }

  /** Text leaves room for a remark within one part of a version. Records may need several parts. */
  pack(): Uint8Array {
    const removed = Array.from(this.#removed, ([id, mark]) => `-${id.toString(16)}#${mark.toString(16)}`);
    const text = this.#lines && Buffer.from([...this.#lines.values(), ...removed].join('\n'));
    const packed = text && text.length <= TEXT_BYTES_MAX && zstdCompressSync(text);
    if (packed && packed.length <= NAMES_BYTES_MAX - 4 * REMARK_MAX) return packed;
    const head = Buffer.alloc(3, RECORDS);
    head.writeUInt16BE(this.#removed.size, 1);
    return Buffer.concat([head, this.#removed.records, this.#marks.records]);
  }
}

/** Adds to packed names why some files of the index are missing in them. That stays true while the index is unchanged. */
export const withRemark = (packed: Uint8Array, remark: string | undefined): Uint8Array =>
  remark === undefined
    ? packed
    : Buffer.concat([
        Buffer.of(REMARKED),
        Buffer.from(`${remark.slice(0, REMARK_MAX).replaceAll('\n', ' ')}\n`),
        packed,
      ]);

export const remarkOf = (packed: Uint8Array): string | undefined => partsOf(packed).remark;

function partsOf(packed: Uint8Array): { readonly remark?: string; readonly files: Buffer } {
  const all = Buffer.from(packed.buffer, packed.byteOffset, packed.length);
  if (all[0] !== REMARKED) return { files: all };
  const end = all.indexOf('\n');
  return { remark: all.toString('utf8', 1, end).slice(0, REMARK_MAX), files: all.subarray(end + 1) };
}
