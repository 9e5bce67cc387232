import type { Fields } from '../semantics/fields.ts';
import type { NamedHash } from '../semantics/named-content.ts';
import { absolute } from './outline.ts';

/** A file that an index names. */
export interface Listed {
  /** Absolute. It may belong to another host. */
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
}

/** Reads the text of an index piece by piece. Both functions return the files that they have found, or throw. */
export interface IndexParser {
  write(piece: string): Listed[];
  end(): Listed[];
}

/** Characters of an index that are parsed in one step. */
export const INDEX_STEP = 8_192;

/** The value of Accept for a manifest. */
export const MANIFEST_TYPES = [
  'application/vnd.oci.image.index.v1+json',
  'application/vnd.oci.image.manifest.v1+json',
  'application/vnd.docker.distribution.manifest.list.v2+json',
  'application/vnd.docker.distribution.manifest.v2+json',
].join(', ');

const HEX_LENGTHS: Readonly<Record<string, number>> = { sha1: 40, sha256: 64, sha512: 128 };

/** Returns the file as a list of one, or an empty list if the reference is invalid. */
export function listed(
  reference: string | undefined,
  base: string,
  facts: Omit<Listed, 'url'> = {},
): Listed[] {
  const url = absolute(reference, base);
  return url ? [{ ...facts, url: url.href }] : [];
}

/** Returns undefined unless `hex` is a hash of that algorithm. */
export function hashOf(algorithm: string, hex = ''): NamedHash | undefined {
  if (hex.length !== HEX_LENGTHS[algorithm] || !/^[0-9a-f]+$/i.test(hex)) return undefined;
  // A substring would keep its piece of the index in memory.
  return { algorithm, hex: Buffer.from(hex, 'hex').toString('hex') };
}

export const sizeOf = (text = ''): number | undefined => (/^\d{1,15}$/.test(text) ? Number(text) : undefined);

/** Passes a whole text to a parser in short steps, and returns the files. */
export function* parsedInSteps(text: string, parser: IndexParser): Generator<void, Listed[]> {
  const files: Listed[] = [];
  for (let at = 0; at < text.length; at += INDEX_STEP) {
    files.push(...parser.write(text.slice(at, at + INDEX_STEP)));
    yield;
  }
  return files.concat(parser.end());
}
