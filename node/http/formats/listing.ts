import { PresageError } from '../../../protocol/core/errors.ts';
import { TARGET_MAX } from '../../../protocol/sites/key.ts';
import type { Fields } from '../semantics/fields.ts';
import type { NamedHash } from '../semantics/named-content.ts';
import { absolute } from './outline.ts';

/** A file that an index names. */
export interface Listed {
  /** Absolute. It may belong to another host, or be too long to be stored. */
  readonly url: string;
  /** Size in bytes, and hash, if the index states them. */
  readonly size?: number | undefined;
  readonly hash?: NamedHash | undefined;
  /** What all versions of the file have in common within their index, such as the name of a package. */
  readonly series?: string | undefined;
  /** Whether the file is an index too. */
  readonly isIndex?: boolean;
  /** The request fields by which its clients select a variant, where they differ from those of browsers. */
  readonly fields?: Fields | undefined;
  /** Time of the last change, as a sitemap spells it. */
  readonly modified?: string | undefined;
  /** A text that changes whenever an index must be read again, if it has no hash. */
  readonly revision?: string;
  /** The parser for an index that has a meaning only together with the one that names it. */
  readonly parser?: () => IndexParser;
  /** Other forms of an index, which clients try in this order if the origin lacks this one. */
  readonly fallbacks?: readonly Listed[];
  /** Whether a mirror may leave this index out, like the packages of an architecture. */
  readonly isOptional?: boolean;
  /**
   * Set if a client takes only one of several such files of a version, like the wheel for its platform. Only the series
   * that clients have used are prefetched. A `default` one also is while they have used no `other`.
   */
  readonly choice?: 'default' | 'other';
}

/** Returns the status with which the origin of an index responds to HEAD for a URL. */
export type Probe = (url: string) => Promise<number>;

/** Whether a status means that the origin lacks a file. A bucket sends 403 to clients that may not list it. */
export const isLacking = (status: unknown): boolean => status === 403 || status === 404 || status === 410;

export const malformed = (why: string): PresageError => new PresageError('INPUT_MALFORMED', why);

/** The error for a file that is no index at all. Unlike a broken index, it is no failure if a pattern has matched it. */
export const noIndex = (why: string): PresageError =>
  new PresageError('INPUT_MALFORMED', why, { isNoIndex: true });

/** Reads the text of an index piece by piece. Both functions return the files that they have found, or throw. */
export interface IndexParser {
  write(piece: string): Listed[];
  end(): Listed[];
}

/** Characters of an index that are parsed in one step. */
export const INDEX_STEP = 8_192;

/** The usual values of `Listed.fields` for package managers. */
export const UNCODED: Fields = [['accept-encoding', 'identity']];
export const GZIPPED: Fields = [['accept-encoding', 'gzip']];

/** Longer lines and references are cut, characters. What is left of a URL is still too long, and is reported. */
const LINE_MAX = 2 * TARGET_MAX;

const HEX_LENGTHS: Readonly<Record<string, number>> = { sha1: 40, sha256: 64, sha512: 128 };

/** Returns the file as a list of one, or an empty list if the reference is invalid. */
export function listed(
  reference: string | undefined,
  base: string,
  facts: Omit<Listed, 'url'> = {},
): Listed[] {
  const url = absolute(reference?.slice(0, LINE_MAX), base, Number.POSITIVE_INFINITY);
  return url ? [{ ...facts, url: url.href }] : [];
}

/** Returns undefined unless `hex` is a hash of that algorithm. */
export function hashOf(algorithm: string, hex = ''): NamedHash | undefined {
  if (hex.length !== HEX_LENGTHS[algorithm] || !/^[0-9a-f]+$/i.test(hex)) return undefined;
  // Copy the hash, because a substring would keep its piece of the index in memory.
  return { algorithm, hex: Buffer.from(hex, 'hex').toString('hex') };
}

export const sizeOf = (text = ''): number | undefined => (/^\d{1,15}$/.test(text) ? Number(text) : undefined);

/** Returns a parser that calls `read` for each line, and at the end for an empty one. */
export function byLines(read: (line: string) => Listed[], lineMax = LINE_MAX): IndexParser {
  let rest = '';
  const write = (piece: string) => {
    const lines = (rest + piece).split('\n');
    rest = (lines.pop() ?? '').slice(0, lineMax);
    return lines.flatMap((line) => read(line.slice(0, lineMax).trimEnd()));
  };
  return { write, end: () => write('\n\n') };
}

/** Passes a whole text to a parser in short steps, and returns the files. */
export function* parsedInSteps(text: string, parser: IndexParser): Generator<void, Listed[]> {
  const files: Listed[] = [];
  for (let at = 0; at < text.length; at += INDEX_STEP) {
    files.push(...parser.write(text.slice(at, at + INDEX_STEP)));
    yield;
  }
  return files.concat(parser.end());
}
