import * as v from 'valibot';
import {
  type BlobHash,
  blobHashFromBytes,
  type Key16,
  key16FromBytes,
  type PopId,
  type RegionId,
  type SiteId,
} from '../ids.ts';

/** An integer from 0 to `max`. */
export const uint = (max = Number.MAX_SAFE_INTEGER) =>
  v.pipe(v.number(), v.safeInteger(), v.minValue(0), v.maxValue(max));

export const bytes = (max: number, min = 0) =>
  v.pipe(
    v.instance(Uint8Array),
    v.minLength(min, `byte string of ${min} to ${max} bytes`),
    v.maxLength(max, `byte string of ${min} to ${max} bytes`),
    v.transform((b) => new Uint8Array(b)),
  );

export const text = (max: number, min = 0) => v.pipe(v.string(), v.minLength(min), v.maxLength(max));

export const key16 = v.pipe(
  bytes(16, 16),
  v.transform((b): Key16 => key16FromBytes(b)),
);

/** SHA-256: 32 bytes on the wire, 64 hex digits in memory. */
export const sha256 = v.pipe(
  bytes(32, 32),
  v.transform((b) => Buffer.from(b.buffer, b.byteOffset, b.byteLength).toString('hex')),
);

export const blobHash = v.pipe(
  bytes(32, 32),
  v.transform((b): BlobHash => blobHashFromBytes(b)),
);

/** Base58btc text of an Ed25519 peer id. */
export const popId = v.pipe(
  v.string(),
  v.maxLength(52),
  v.regex(/^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/, 'Ed25519 peer id'),
  v.transform((s) => s as PopId),
);

export const regionId = v.pipe(
  v.string(),
  v.maxLength(32),
  v.regex(/^[a-z0-9][a-z0-9-]{0,31}$/, 'region name'),
  v.transform((s) => s as RegionId),
);

export const siteId = v.pipe(
  text(64, 1),
  v.regex(/^[a-z0-9][a-z0-9._-]*$/, 'id of a site'),
  v.transform((s) => s as SiteId),
);

/** An array of at most `max` rows. */
export const rows = <S extends v.GenericSchema>(row: S, max: number) =>
  v.pipe(v.array(row), v.maxLength(max));
