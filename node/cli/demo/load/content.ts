import { createHash } from 'node:crypto';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';

/** A file of the demo's origin. */
export interface DemoFile {
  /** Path and query, as in the request line. */
  readonly path: string;
  /** Bytes of the body. */
  readonly size: number;
  readonly type: string;
  /** Surrogate keys. */
  readonly tags: readonly string[];
  /** Freshness lifetime, seconds of demand time. */
  readonly maxAgeS: number;
  /** Paths of the images in an HTML page. */
  readonly images?: readonly string[];
  /** Demand time after the start of the load before which the file does not exist, ms. */
  readonly publishedMs?: number;
  /** Whether it is a live HLS playlist, whose version n ends with segment n. */
  readonly isPlaylist?: boolean;
}

export const SEGMENT_MS = 2_000;
export const segmentPath = (number: number): string => `/live/segment-${number}.ts`;

function playlistOf(last: number): string {
  const numbers = [last - 2, last - 1, last].filter((number) => number > 0);
  const seconds = SEGMENT_MS / 1000;
  const segments = numbers.map((number) => `#EXTINF:${seconds},\n${segmentPath(number)}\n`);
  return `#EXTM3U\n#EXT-X-TARGETDURATION:${seconds}\n#EXT-X-MEDIA-SEQUENCE:${numbers[0]}\n${segments.join('')}`;
}

/** A body repeats a pattern of this length. Repetitions are numbered, so that misplaced chunks change the hash. */
const PATTERN_BYTES = 16 * 1024;
const WORDS =
  'the demand of a region rises before the crowd is there and falls when it has seen enough'.split(' ');

/** Generates the body of a file version deterministically: words for text types, random bytes otherwise. */
export function bodyOf(file: DemoFile, version: number): Buffer {
  if (file.isPlaylist) return Buffer.from(playlistOf(version));
  const images = (file.images ?? []).map((image) => `<img src="${image}">\n`);
  const name = `${file.path} version ${version}\n${images.join('')}`;
  const pattern = patternOf(name, file.type.startsWith('text/'), Math.min(PATTERN_BYTES, file.size));
  const body = Buffer.allocUnsafe(file.size);
  for (let at = 0; at < file.size; at += PATTERN_BYTES) {
    pattern.copy(body, at);
    if (at > 0) body.write(`${at / PATTERN_BYTES}\n`, at, 'latin1');
  }
  body.write(name.slice(0, file.size), 0, 'latin1');
  return body;
}

function patternOf(name: string, text: boolean, length: number): Buffer {
  const random = seededRandom(createHash('sha256').update(name).digest().readUInt32LE(0));
  const pattern = Buffer.allocUnsafe(Math.max(4, length));
  if (text) {
    let at = 0;
    while (at < pattern.length) {
      at += pattern.write(`${WORDS[random.uint32() % WORDS.length]} `, at, 'latin1');
    }
    return pattern;
  }
  let at = 0;
  for (; at + 4 <= pattern.length; at += 4) pattern.writeUInt32LE(random.uint32(), at);
  if (at < pattern.length) pattern.fill(0, at);
  return pattern;
}

export const sha256 = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex');

export const etagOf = (path: string, version: number): string =>
  `"v${version}-${createHash('sha256').update(path).digest('hex').slice(0, 8)}"`;

/** Extracts the version from an entity tag of the demo's origin. */
export function versionOfEtag(etag: string | undefined): number | undefined {
  const match = /^(?:W\/)?"v(\d{1,9})-[0-9a-f]{8}"$/.exec(etag ?? '');
  return match === null ? undefined : Number(match[1]);
}

/** Computes and caches the expected hash of each file version. */
export class ExpectedContent {
  readonly #files: ReadonlyMap<string, DemoFile>;
  readonly #hashes = new Map<string, string>();

  constructor(files: ReadonlyMap<string, DemoFile>) {
    this.#files = files;
  }

  /** SHA-256 in hex, or `undefined` for a path that the origin does not have. */
  hash(path: string, version: number): string | undefined {
    const file = this.#files.get(path);
    if (file === undefined) return undefined;
    const key = `${version} ${path}`;
    return this.#hashes.getOrInsertComputed(key, () => sha256(bodyOf(file, version)));
  }
}
