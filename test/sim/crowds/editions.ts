import { createCipheriv, createHash, hash } from 'node:crypto';
import { type File, type Member, MIB, type Person, type ServerName, type Setup } from './plot.ts';

// An *edition* is one body that a URL has had, for some of its clients. All bodies are windows on one ring of random bytes.
// So a file of 200 MiB takes no memory, and any piece shows which edition it is from, and from which place in it.

/** No multiple of a slice, so that no two slices of a file are equal. */
const RING_BYTES = 4 * MIB + 4_099;
/** The start of the ring follows its end once more, so that this many bytes are always in one piece. */
export const WINDOW_BYTES = MIB;
const RING = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16)).update(
  Buffer.alloc(RING_BYTES + WINDOW_BYTES),
);
RING.copy(RING, RING_BYTES, 0, WINDOW_BYTES);

/** The start of a file that guests may read if its audience is `preview`, bytes. */
export const PREVIEW_BYTES = 3 * MIB;
const GROWTH_BYTES = 70_001;

/** The state of a copy at the own server, from a time on. */
export interface Revision {
  /** Virtual ms. */
  readonly at: number;
  readonly number: number;
  /** The revision whose validator it has. */
  readonly validatorOf: { readonly number: number; readonly at: number };
  readonly isRemoved: boolean;
  /** Whether only the server `moved` has it. */
  readonly isMoved?: true;
}

export const FIRST_REVISION: Revision = {
  at: Number.NEGATIVE_INFINITY,
  number: 1,
  validatorOf: { number: 1, at: -86_400_000 },
  isRemoved: false,
};

export interface Edition {
  /** Unique among the editions of its URL, such as `v2 for ann`. */
  readonly name: string;
  readonly revision: Revision;
  /** Set if no other person may get it. */
  readonly owner: Member | undefined;
  readonly isMirrored: boolean;
  readonly size: number;
  readonly offset: number;
}

/** The origin also allows a request that states no address, because the PoPs are in its own network. */
export const isInOffice = (address: string | undefined): boolean => address?.startsWith('10.0.') ?? true;

/** A copy of a file. */
export interface Target {
  readonly path: string;
  readonly file: File;
}

/** Returns what a server has for a person, or `undefined` for a 404. */
export function editionAt(
  server: ServerName,
  { second }: Setup,
  { path, file }: Target,
  current: Revision,
  person: Person,
): Edition | undefined {
  const { audience, place, size, grows } = file;
  const isMirrored = server === 'second' && second === 'mirror' && place === 'both';
  const revision = isMirrored ? FIRST_REVISION : current;
  if (revision.isRemoved || (second === 'mirror' && place !== 'both' && place !== server)) return undefined;
  if (audience === 'hidden' && person === 'guest' && !isMirrored) return undefined;
  const isOwn = ['keyed', 'private', 'varied'].includes(audience) && person !== 'guest' && !isMirrored;
  const name = isMirrored ? 'the mirror’s' : `v${revision.number}${isOwn ? ` for ${person}` : ''}`;
  return {
    name,
    revision,
    owner: isOwn ? person : undefined,
    isMirrored,
    size: size + (grows ? (revision.number - 1) * GROWTH_BYTES : 0),
    offset: file.digest ? 0 : hash('sha256', `${path} ${name}`, 'buffer').readUInt32BE() % RING_BYTES,
  };
}

/** Returns what a person would get without a cache, or `undefined` for a 404. */
export function editionFor(
  setup: Setup,
  target: Target,
  revision: Revision,
  person: Person,
): Edition | undefined {
  const own = editionAt('own', setup, target, revision, person);
  return (
    own ?? (setup.second === 'mirror' ? editionAt('second', setup, target, revision, 'guest') : undefined)
  );
}

/** Returns the bytes from `start` on: `length` of them, or a window if that is less. They must not be changed. */
export function bytesAt({ offset }: Pick<Edition, 'offset'>, start: number, length: number): Buffer {
  const from = (offset + start) % RING_BYTES;
  return RING.subarray(from, from + Math.min(length, WINDOW_BYTES));
}

/** Returns the SHA-256 of a layer. */
export function digestOf(size: number): string {
  const state = createHash('sha256');
  for (let at = 0; at < size; at += WINDOW_BYTES) state.update(bytesAt({ offset: 0 }, at, size - at));
  return state.digest('hex');
}

/** Returns how many bytes at the start of a piece are those that an edition has from `start` on. */
export function matchingBytes(edition: Edition, start: number, piece: Uint8Array): number {
  const length = Math.max(0, Math.min(piece.length, edition.size - start));
  for (let at = 0; at < length; at += WINDOW_BYTES) {
    const expected = bytesAt(edition, start + at, length - at);
    if (!expected.equals(piece.subarray(at, at + expected.length)))
      return at + expected.findIndex((byte, index) => byte !== piece[at + index]);
  }
  return length;
}
