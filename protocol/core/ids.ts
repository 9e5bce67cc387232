import { hmacHex } from './hmac.ts';

declare const brand: unique symbol;
type Brand<T, Name extends string> = T & { readonly [brand]: Name };

/** A PoP's libp2p peer id (Ed25519, base58btc text such as `12D3KooW…`). */
export type PopId = Brand<string, 'PopId'>;

/**
 * The first 16 bytes of HMAC-SHA-256(site secret, canonical key), as 32 lower-case hex digits in memory and
 * 16 bytes on the wire. Hex keeps byte order, so comparing two `Key16` as strings equals `Buffer.compare`.
 */
export type Key16 = Brand<string, 'Key16'>;

/** Hash of a blob (`blobHashOf`), as 64 lower-case hex digits in memory and 32 bytes on the wire. */
export type BlobHash = Brand<string, 'BlobHash'>;

/** A region of clients: a name from the charter, at most 32 characters of `a-z 0-9 -`. */
export type RegionId = Brand<string, 'RegionId'>;

/** A site of the charter, by name. */
export type SiteId = Brand<string, 'SiteId'>;

/** Canonical key of a resource: `host/path?query`, normalized by the site's rule. */
export type ResourceKey = Brand<string, 'ResourceKey'>;

const KEY16 = /^[0-9a-f]{32}$/;
const BLOB_HASH = /^[0-9a-f]{64}$/;
const REGION = /^[a-z0-9][a-z0-9-]{0,31}$/;

/** End of the key16 of every slice. One in four billion other resources has it too, so use it only for display. */
const SLICE_MARK = '511ce511';

/** The anonymous name of a resource in messages and decisions. */
export function key16Of(key: ResourceKey, siteSecret: Uint8Array): Key16 {
  if (key.includes('#')) return (hmacHex(siteSecret, key, 16 - SLICE_MARK.length / 2) + SLICE_MARK) as Key16;
  return hmacHex(siteSecret, key, 16) as Key16;
}

/** Whether a resource is a slice of a file. This needs no key, which most PoPs do not know. */
export const isSlice = (key16: Key16): boolean => key16.endsWith(SLICE_MARK);

export const isKey16 = (text: string): text is Key16 => KEY16.test(text);
export const isBlobHash = (text: string): text is BlobHash => BLOB_HASH.test(text);
export const isRegionId = (text: string): text is RegionId => REGION.test(text);

export const key16FromBytes = (bytes: Uint8Array): Key16 => bytes.toHex() as Key16;
export const blobHashFromBytes = (bytes: Uint8Array): BlobHash => bytes.toHex() as BlobHash;
/** Wire form of any hex id (`Key16`, `BlobHash`). */
export const idBytes = (id: Key16 | BlobHash): Uint8Array => Buffer.from(id, 'hex');

/** Reads 8 hex digits, which `parseInt` would take several times as long for. */
export function wordAt(hex: string, from: number): number {
  let word = 0;
  for (let at = from; at < from + 8; at += 1) {
    const code = hex.charCodeAt(at);
    word = (word << 4) | ((code & 15) + 9 * (code >> 6));
  }
  return word;
}
