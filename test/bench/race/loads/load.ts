import { createCipheriv } from 'node:crypto';
import { hash32 } from '../../../../protocol/core/math/rendezvous.ts';
import { type Random, seededRandom } from '../../../../protocol/core/ports/random.ts';

export const HOST = 'www.example.net';
/** Maximum size of a file in a log or with a random size, bytes. */
export const SIZE_MAX = 4 << 20;
const NOISE_BYTES = 32 << 20;

/** A file of the origin. */
export interface File {
  readonly size: number;
  /** Decides on the bytes. Default: the path. */
  readonly name?: string;
  /** Content-Type. Default: `application/octet-stream`. */
  readonly type?: string;
  /** The body. Default: random bytes, which cannot be compressed. */
  readonly text?: string;
  /** Default: a week. */
  readonly lifetimeS?: number;
  /** Whether the content changes once per lifetime. */
  readonly changes?: boolean;
  /** Set for a live playlist, with the times at which its segments appear. A request for it watches them all. */
  readonly segments?: readonly Pick<Request, 'at' | 'path'>[];
  /** Set for a segment. It is late if its fetch takes longer. */
  readonly playsMs?: number;
}

/** A request that follows the response to another one, as the parts of a page do. */
export interface Part {
  readonly path: string;
  /** Time after the last byte of that response, ms. */
  readonly afterMs: number;
  /** The file that names the part. Default: that response. */
  readonly referrer?: string;
  readonly parts?: readonly Part[];
}

export interface Request {
  /** Time since the start of the load, ms. */
  readonly at: number;
  readonly pop: number;
  readonly client: number;
  readonly path: string;
  readonly parts?: readonly Part[];
  /** Set for a player, which requests `bytes=0-`. Its time counts until it has this many bytes. */
  readonly startBytes?: number;
  /** Bytes after which the client leaves. */
  readonly leavesAt?: number;
  readonly cookie?: string;
  /** Row of the table of single requests. */
  readonly label?: string;
}

export interface Load {
  readonly files: ReadonlyMap<string, File>;
  readonly requests: readonly Request[];
  /** Factor by which a log is played faster than it was written. Default: 1. */
  readonly speed?: number;
  /** Time by which each contender follows the one before after the warm-up, so that they hardly share the processors. */
  readonly turnMs?: number;
}

/** What a load is generated from. */
export interface Recipe {
  readonly seed: number;
  /** Duration, including the warm-up. */
  readonly seconds: number;
  /** Time at the start that is not counted, while caches fill and code is compiled, s. */
  readonly warmUp: number;
  /** Mean requests per second at all PoPs together. */
  readonly rate: number;
  /** Default: `POPS`. */
  readonly pops?: number;
}

/** The clients of a PoP have addresses in one /12, and state them in X-Forwarded-For. */
export const clientNetwork = (pop: number): string => `10.${128 + 16 * pop}.0.0/12`;
export const clientAddress = (pop: number, client: number): string =>
  `10.${128 + 16 * pop + ((client >> 8) % 16)}.${client % 256}.1`;

export const uniqueBytes = ({ files }: Load): number =>
  [...files.values()].reduce((bytes, { size }) => bytes + size, 0);

/** Returns a lognormal size that depends only on the path. By default, 14 % are above 64 KiB. */
export function sizeOf(path: string, median = 16_000, spread = 1.3): number {
  const random = seededRandom(hash32(path));
  const normal = Math.sqrt(-2 * Math.log(1 - random.float())) * Math.cos(2 * Math.PI * random.float());
  return Math.min(SIZE_MAX, Math.ceil(median * Math.exp(spread * normal)));
}

export const below = (random: Random, limit: number): number => Math.floor(random.float() * limit);

/** Draws one of `count` ranks, with Zipf popularity. The exponent is below 1. */
export function zipfRank(random: Random, count: number, exponent: number): number {
  const rest = 1 - exponent;
  return Math.floor((1 + random.float() * (count ** rest - 1)) ** (1 / rest));
}

/** Returns the times of a Poisson process, ms. */
export function arrivals(random: Random, rate: number, seconds: number): number[] {
  const gapMs = () => (-1000 * Math.log(1 - random.float())) / rate;
  const times: number[] = [];
  for (let at = gapMs(); at < 1000 * seconds; at += gapMs()) times.push(at);
  return times;
}

/** Returns the version of a file at a time, Unix ms. */
export function versionOf(path: string, { changes, lifetimeS }: File, at: number): number {
  return changes && lifetimeS ? Math.floor((at + hash32(path)) / 1000 / lifetimeS) : 0;
}

let noise: Buffer | undefined;

/** Returns the body of a version. Bodies are parts of one random sequence, so they cost no time and no memory. */
export function bodyOf(path: string, { size, text, name = path }: File, version: number): Buffer {
  if (text !== undefined) return Buffer.from(text);
  const key = Buffer.alloc(16);
  const length = Math.max(NOISE_BYTES, NOISE_BYTES / 2 + size);
  if (!noise || noise.length < length)
    noise = createCipheriv('aes-128-ctr', key, key).update(Buffer.alloc(length));
  const offset = hash32(`${version} ${name}`) % (NOISE_BYTES / 2);
  return noise.subarray(offset, offset + size);
}
