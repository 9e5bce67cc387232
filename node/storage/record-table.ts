import { Packr } from 'msgpackr';
import * as v from 'valibot';
import { PresageError } from '../../protocol/core/errors.ts';
import type { TableName, TableSpec } from '../../protocol/core/ports/database.ts';
import { packerOf, type Wire } from '../../protocol/core/wire/packing.ts';

/** Records carry their own structure, so that each can be read alone and by a later version. */
const packr = new Packr({
  useRecords: true,
  maxSharedStructures: 0,
  moreTypes: true,
  structuredClone: false,
});

/**
 * Declares a table of plain data, including maps and sets, stored as msgpackr records. A record that does not match
 * `schema` counts as damaged. Never use this decoder for untrusted bytes.
 */
export function recordTable<S extends v.GenericSchema>(
  name: TableName,
  schema: S,
  /** Converts a value to its stored form. Needed if the schema transforms its input. */
  written: (value: v.InferOutput<S>) => unknown = (value) => value,
): TableSpec<v.InferOutput<S>> {
  return {
    name,
    encode: (value) => Uint8Array.prototype.slice.call(packr.pack(written(value))),
    decode(bytes) {
      let value: unknown;
      try {
        value = packr.unpack(bytes);
      } catch (error) {
        throw new PresageError('STORE_CORRUPT', `${name}: not a record`, {}, error);
      }
      const result = v.safeParse(schema, value, { abortEarly: true });
      if (!result.success) throw new PresageError('STORE_CORRUPT', `${name}: ${result.issues[0].message}`);
      return result.output;
    },
  };
}

/** Like `recordTable`, for a schema that also encodes its values; see `protocol/core/wire/fields.ts`. */
export const fieldsTable = <T>(name: TableName, schema: Wire<T>): TableSpec<T> =>
  recordTable(name, schema, packerOf(schema) as (value: T) => unknown);
