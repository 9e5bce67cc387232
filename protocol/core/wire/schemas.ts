import * as v from 'valibot';
import type { BlobHash, Key16, PopId, RegionId, SiteId } from '../ids.ts';
import { branded, converted, fitted, same, type Value, type Wire } from './packing.ts';

/** An integer from 0 to `max`. */
export const uint = (max = Number.MAX_SAFE_INTEGER) =>
  v.pipe(v.number(), v.safeInteger(), v.minValue(0), v.maxValue(max));

/** A time or a duration, which is rounded down when it is sent. */
export const wholeMs = fitted(uint(), Math.floor);

export const bytes = (max: number, min = 0): Wire<Uint8Array> =>
  converted(
    v.pipe(
      v.instance(Uint8Array),
      v.minLength(min, `byte string of ${min} to ${max} bytes`),
      v.maxLength(max, `byte string of ${min} to ${max} bytes`),
    ),
    (b): Uint8Array => new Uint8Array(b),
    same as (b: Uint8Array) => Uint8Array<ArrayBuffer>,
  );

/** Bytes on the wire, and hex digits in memory. */
export const hex = (schema: Wire<Uint8Array>): Wire<string> =>
  converted(
    schema,
    (b) => b.toHex(),
    (digits) => Buffer.from(digits, 'hex'),
  );

export const text = (max: number, min = 0) => v.pipe(v.string(), v.minLength(min), v.maxLength(max));

export const key16 = branded<Key16>(hex(bytes(16, 16)));
export const sha256 = hex(bytes(32, 32));
export const blobHash = branded<BlobHash>(sha256);

/** Base58btc text of an Ed25519 peer id. */
export const popId = branded<PopId>(
  v.pipe(v.string(), v.maxLength(52), v.regex(/^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/, 'Ed25519 peer id')),
);

export const regionId = branded<RegionId>(
  v.pipe(v.string(), v.maxLength(32), v.regex(/^[a-z0-9][a-z0-9-]{0,31}$/, 'region name')),
);

export const siteId = branded<SiteId>(v.pipe(text(64, 1), v.regex(/^[a-z0-9][a-z0-9._-]*$/, 'id of a site')));

/** One of `names`, which travels as its index. So a released list must keep its order. */
export const indexIn = <T extends string>(names: readonly T[]): Wire<T> =>
  converted(
    uint(names.length - 1),
    (index) => names[index] as T,
    (name) => names.indexOf(name),
  );

/** An array of at most `max` rows. */
export const rows = <S extends v.GenericSchema>(row: S, max: number) =>
  v.pipe(v.array(row), v.maxLength(max));

/** Like `rows`, but further rows are left out when it is sent. */
export const firstRows = <S extends v.GenericSchema>(row: S, max: number): Wire<readonly Value<S>[]> =>
  fitted(rows(row as Wire<unknown>, max), (list) => list.slice(0, max)) as Wire<readonly Value<S>[]>;

/** A map that travels as at most `max` pairs. */
export const mapOf = <K extends string, V>(
  key: Wire<K>,
  value: Wire<V>,
  max: number,
): Wire<ReadonlyMap<K, V>> =>
  converted(
    rows(v.strictTuple([key, value]), max),
    (pairs): ReadonlyMap<K, V> => new Map(pairs),
    (map) => [...map] as never,
  );
