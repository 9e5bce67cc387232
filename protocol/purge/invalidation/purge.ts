import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { isKey16, type Key16 } from '../../core/ids.ts';
import { decode, encode, type MessageSpec } from '../../core/wire/codec.ts';
import { bytes, uint } from '../../core/wire/schemas.ts';
import type { Notice } from '../notices/notice.ts';

/** Maximum length of a prefix, characters: that of the longest key that the edge accepts. */
export const MAX_PREFIX_LENGTH = 8_192;

/** Prefixes up to this length are purged exactly. Longer ones are shortened in steps. */
const EXACT_LENGTH = 256;
const LENGTH_STEP = 64;
const LONGEST_STEP = 2_048;

/**
 * Returns the length to which a prefix is shortened, which widens its purge. Matching a key costs one hash for each
 * length in use, so the number of lengths must be small.
 */
export const purgedLength = (length: number): number =>
  length <= EXACT_LENGTH ? length : Math.min(length - (length % LENGTH_STEP), LONGEST_STEP);

export const PURGE_KINDS = ['url', 'tag', 'prefix'] as const;

export type PurgeKind = (typeof PURGE_KINDS)[number];

/** The URL, tag or prefix of a purge, as hashes that only PoPs with the site's secret can match. */
export interface PurgeTarget {
  readonly kind: PurgeKind;
  /** 16 hex digits. */
  readonly site: string;
  /** 32 hex digits. That of a URL is its key16. */
  readonly scope: string;
  /** Characters of the prefix; 0 for the other kinds. */
  readonly length: number;
}

/** A hard purge deletes content. After a soft one, content is stale until the origin has confirmed it. */
export interface Purge {
  readonly target: PurgeTarget;
  readonly soft: boolean;
}

export type PurgeNotice = Notice<Purge>;

/** A purge with its number, whether it came as a notice or in a batch. */
export type IssuedPurge = Pick<PurgeNotice, 'issuer' | 'seq' | 'body'>;

/** `[kind, site, scope, length, soft]` */
const PURGE = {
  name: 'purge',
  maxBytes: 64,
  depth: 1,
  elements: 8,
  schema: v.strictTuple([
    uint(PURGE_KINDS.length - 1),
    bytes(8, 8),
    bytes(16, 16),
    uint(MAX_PREFIX_LENGTH),
    v.boolean(),
  ]),
} satisfies MessageSpec<v.GenericSchema>;

export function encodePurge({ target: { kind, site, scope, length }, soft }: Purge): Uint8Array {
  return encode([
    PURGE_KINDS.indexOf(kind),
    Buffer.from(site, 'hex'),
    Buffer.from(scope, 'hex'),
    length,
    soft,
  ]);
}

/** Throws `WIRE_*`. */
export function decodePurge(data: Uint8Array): Purge {
  const [kind, site, scope, length, soft] = decode(data, PURGE);
  return { target: targetOf(kind, site.toHex(), scope.toHex(), length), soft };
}

/** `kind` is an index of `PURGE_KINDS`. Throws `WIRE_SCHEMA`. */
export function targetOf(kind: number, site: string, scope: string, length: number): PurgeTarget {
  const name = PURGE_KINDS[kind];
  if (name === undefined || (name !== 'prefix' && length !== 0))
    throw new PresageError('WIRE_SCHEMA', 'only the purge of a prefix has a length');
  if (length !== purgedLength(length))
    throw new PresageError('WIRE_SCHEMA', 'a long prefix is not shortened');
  return { kind: name, site, scope, length };
}

/** Whether a purge concerns all content of a site. */
export const isSiteWide = ({ kind, length }: PurgeTarget): boolean => kind === 'prefix' && length === 0;

/** The key16 that the purge of a URL names. */
export function key16OfPurge({ target: { kind, scope } }: Purge): Key16 | undefined {
  return kind === 'url' && isKey16(scope) ? scope : undefined;
}
