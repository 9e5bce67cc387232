import * as v from 'valibot';
import { isInFuture } from '../core/clock-steps.ts';
import type { ResourceKey } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { optional, record } from '../core/wire/fields.ts';
import { branded, type Value } from '../core/wire/packing.ts';
import { bytes, rows, text, uint } from '../core/wire/schemas.ts';
import { STORED_KEY_MAX } from '../sites/key.ts';

/** Maximum size of `IndexVersion.names` in a message or record, bytes. Debian's 63,000 packages need about a third. */
export const NAMES_BYTES_MAX = 3 * 1024 * 1024;
const LISTS_MAX = 64;
export const LIST_LENGTH_MAX = 128;
/** Maximum length of a validator, characters. */
export const VALIDATOR_MAX = 256;

const key = branded<ResourceKey>(text(STORED_KEY_MAX, 1));
const validator = v.pipe(text(VALIDATOR_MAX), v.regex(/^[ -~]*$/, 'field value'));

/** Combines what two PoPs know about an index, in any order. */
export const mergeWatches = (a: Watch, b: Watch): Watch => ({
  ...(b.usedAt > a.usedAt ? b : a),
  uploadedAt: Math.max(a.uploadedAt, b.uploadedAt),
  lists: [...new Set([...a.lists, ...b.lists])].sort().slice(0, LISTS_MAX),
});

export const WATCH = record({
  key,
  /** The scheme of its last client. Responses vary by it, so background requests must use it too. */
  isHttps: v.boolean(),
  /** When a client last requested it, or any URL of its host if `watch` spells out its path. */
  usedAt: uint(),
  /** When a client last uploaded a version. */
  uploadedAt: uint(),
  /** The folders of apt's package lists that clients have used, such as `main/binary-amd64/`. Sorted. */
  lists: rows(text(LIST_LENGTH_MAX), LISTS_MAX),
});
/** An index that the cluster watches. Times are real Unix ms, and 0 for never. */
export type Watch = Value<typeof WATCH>;

export const INDEX_VERSION = record({
  /** Empty for the watched index itself, and otherwise the name that all versions of the inner index share. */
  inner: text(STORED_KEY_MAX),
  /** Real Unix ms. It rises with each version of the watched index and of those that it names. */
  readAt: uint(),
  /** The validators of the response. They are empty if a 304 would hide a change of an inner index. */
  etag: validator,
  lastModified: validator,
  /**
   * The hash or the time by which the outer index tells whether this one has changed, if it states one. For the watched
   * index itself, the hash of `Watch.lists`.
   */
  revision: text(128),
  /** The files, as `Names` packs them. */
  names: bytes(NAMES_BYTES_MAX),
});
/** What was last read from a watched index, or from one that it names. The next version is compared with it. */
export type IndexVersion = Value<typeof INDEX_VERSION>;

const handover = record({
  watch: WATCH,
  /** `readAt` of the caller's version, or 0. */
  readAt: uint(),
  version: optional(INDEX_VERSION),
});
export type Handover = Value<typeof handover>;

/**
 * Tells the home PoP of a watched index, or a substitute, about that index. The reply is `readAt` of the version that this PoP has, or 0.
 * The caller then sends the newer versions, that of the watched index itself last.
 */
export const WATCH_PROTOCOL = streamProtocol({
  name: 'watch',
  id: '/presage/watch/1',
  concurrency: 4,
  request: messageCodec('watched index', handover),
  reply: messageCodec('version of a watched index', uint()),
});

/** Replaces the times of a wrong clock, which would hide all later uses and uploads. Such an upload counts as long ago. */
export const withoutFuture = (watch: Watch, now: number): Watch => ({
  ...watch,
  usedAt: isInFuture(watch.usedAt, now) ? Math.floor(now) : watch.usedAt,
  uploadedAt: isInFuture(watch.uploadedAt, now) ? 1 : watch.uploadedAt,
});
