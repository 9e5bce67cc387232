import type { Key16, ResourceKey } from './ids.ts';
import { memoized } from './memoized.ts';
import type { Replica } from './replica.ts';

/** Size of a slice, bytes. It equals that of a chunk, so a slice travels in one request. */
export const SLICE_BYTES = 1 << 20;
/** Bytes of a file that its head contains. They reach a client without waiting for a slice. */
export const HEAD_BYTES = 32 * 1024;
export const HEAD_RANGE = { start: 0, end: HEAD_BYTES } as const;
/** Size of a stored head, bytes. It ends with a SHA-256 hash of the version. */
export const STORED_HEAD_BYTES = HEAD_BYTES + 32;

/** Size up to which any file stays in one piece if it is requested without a range, bytes. It includes most segments. */
export const WHOLE_BYTES_MAX = 8 * SLICE_BYTES;

/** The *start* of audio or video is what a player buffers before it plays: the first slices, and their size in bytes. */
export const START_SLICES = 2;
export const START_BYTES = START_SLICES * SLICE_BYTES;

/** Greatest depth. It begins at 8 GiB. */
export const DEPTH_MAX = 15;
/**
 * Returns the *depth* of a slice, which says roughly how far into its file a client has read: 1 and 2 for the first two
 * slices, and one more each time that the offset doubles. Anything but a slice has the depth 0.
 */
export const depthOf = (index: number | undefined): number =>
  index === undefined ? 0 : Math.min(DEPTH_MAX, 33 - Math.clz32(index));
/** Returns the bytes of a file up to the end of a depth. The greatest has no end. */
export const bytesToDepth = (depth: number): number =>
  depth === 0 ? 0 : SLICE_BYTES * 2 ** (depth < DEPTH_MAX ? depth - 1 : 20);
/** Whether a depth lies after the start. */
export const isRestDepth = (depth: number): boolean => depth >= depthOf(START_SLICES);

/** Whether a size in the demand or the catalogue stands for a sliced file. Other files rarely have that of a head. */
export const isSizeOfHead = (bytes: number | undefined): boolean => bytes === STORED_HEAD_BYTES;
/** Whether the size is that of a head, or of a slice other than the last. */
export const isSizeOfPiece = (bytes: number): boolean =>
  isSizeOfHead(bytes) || bytes === SLICE_BYTES || bytes === SLICE_BYTES - HEAD_BYTES;
/** Status of a head, which is an incomplete response (RFC 9111 §3.3). */
export const HEAD_STATUS = 206;

/**
 * One version of a large response. It is stored as ordinary replicas: a head under the key of the resource, which has
 * the header fields and is revalidated, and slices, whose keys name the version, so that they never change.
 */
export interface SlicedFile {
  readonly key: ResourceKey;
  readonly size: number;
  /** A strong ETag or Last-Modified, as sent in If-Range. */
  readonly validator: string;
  /** Content-Encoding, or `identity`. */
  readonly coding: string;
  readonly variant: string;
}

export interface Slice {
  readonly file: SlicedFile;
  readonly index: number;
}

type Head = Pick<Replica, 'key' | 'variant' | 'status' | 'headers'>;

/** No client can request such a key, because request targets have no fragment. */
const SLICE_KEY = /^([^#]+)#(\d{1,9})\.(\d{1,15})\.([\w-]+)$/;
const VERSION = /^([ -~]+)\n([\w-]+)\n(.*)$/s;
const HEAD_CONTENT_RANGE = new RegExp(`^bytes 0-${HEAD_BYTES - 1}/(\\d{1,15})$`);

export const sliceCount = ({ size }: Pick<SlicedFile, 'size'>): number => Math.ceil(size / SLICE_BYTES);

/** Returns the number of the slice with a byte. */
export const indexAt = (offset: number): number => Math.floor(offset / SLICE_BYTES);

/** Returns the position of a slice in its file. `end` is exclusive. The first slice starts after the head. */
export const rangeOfSlice = ({ file, index }: Slice): { readonly start: number; readonly end: number } => ({
  start: Math.max(HEAD_BYTES, index * SLICE_BYTES),
  end: Math.min(file.size, (index + 1) * SLICE_BYTES),
});

/** Returns the key of a slice. It contains all that another PoP needs to request the slice from the origin. */
export function sliceKey({ file: { key, size, validator, coding, variant }, index }: Slice): ResourceKey {
  return `${key}#${index}.${size}.${encoded(`${validator}\n${coding}\n${variant}`)}` as ResourceKey;
}

const encoded = memoized((version) => Buffer.from(version).toString('base64url'));

export const isSameVersion = (a: SlicedFile, b: SlicedFile): boolean =>
  sliceKey({ file: a, index: 0 }) === sliceKey({ file: b, index: 0 });

/** The inverse of `sliceKey`. Returns undefined for any other key. */
export const sliceOf = (key: string): Slice | undefined => (key.includes('#') ? parsed(key) : undefined);

/** Each step of a fill asks whether its key is that of a slice. */
const parsed = memoized((key): Slice | undefined => {
  const [, name, index, size, version] = SLICE_KEY.exec(key) ?? [];
  if (version === undefined) return undefined;
  const [, validator, coding, variant = ''] =
    VERSION.exec(Buffer.from(version, 'base64url').toString()) ?? [];
  if (!validator || !coding) return undefined;
  const file = { key: name as ResourceKey, size: Number(size), validator, coding, variant };
  const slice = { file, index: Number(index) };
  const { start, end } = rangeOfSlice(slice);
  return start < end && sliceKey(slice) === key ? slice : undefined;
});

/** Returns the key of the file for that of a slice, and any other key unchanged. */
export const fileKeyOf = (key: ResourceKey): ResourceKey => sliceOf(key)?.file.key ?? key;

/** Returns a key for display: that of a slice ends with its number, as in `example.com/film.mp4#3`. */
export function shortKey(key: string): string {
  const slice = sliceOf(key);
  return slice ? `${slice.file.key}#${slice.index}` : key;
}

/** Returns the file that a head describes, or undefined if the response is not a valid head. */
export function fileOfHead({ key, variant, status, headers }: Head): SlicedFile | undefined {
  if (status !== HEAD_STATUS) return undefined;
  const field = (name: string) => headers.find(([each]) => each === name)?.[1];
  const size = Number(HEAD_CONTENT_RANGE.exec(field('content-range') ?? '')?.[1]);
  const validator = field('etag') ?? field('last-modified') ?? '';
  const file = { key, size, validator, coding: field('content-encoding') ?? 'identity', variant };
  return sliceOf(sliceKey({ file, index: 0 }))?.file;
}

/** Whether a replica that claims to be a head or a slice has the form of one. True for all other replicas. */
export function isWellFormed(replica: Head & Pick<Replica, 'size'>): boolean {
  const { key, status, size, variant } = replica;
  if (status === HEAD_STATUS) return size >= HEAD_BYTES && fileOfHead(replica) !== undefined;
  const slice = sliceOf(key);
  if (!slice) return true;
  const { start, end } = rangeOfSlice(slice);
  return status === 200 && variant === '' && size === end - start;
}

/** The position of a slice in its file, and when the origin sent it, demand ms. */
export interface SlicePlace {
  readonly file: Key16;
  readonly index: number;
  readonly receivedAt: number;
}
