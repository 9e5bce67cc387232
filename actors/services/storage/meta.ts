import type { Database, TableSpec } from '../../../protocol/core/ports/database.ts';
import { decode, encode } from '../../../protocol/core/wire/codec.ts';
import { uint } from '../../../protocol/core/wire/schemas.ts';

/** Numbers that a PoP must not use again after a restart. */
export const META: TableSpec<number> = {
  name: 'meta',
  encode: (value) => encode(value),
  decode: (data) => decode(data, { name: 'meta row', maxBytes: 16, schema: uint() }),
};

/** Returns a number that rises with every start, at least the time in ms. If it cannot be written, the time must do. */
export async function nextIncarnation(database: Database, now: number): Promise<number> {
  const meta = database.table(META);
  const incarnation = Math.max(((await meta.get('incarnation')) ?? 0) + 1, Math.floor(now));
  await meta.put('incarnation', incarnation, { sync: true }).catch(() => undefined);
  return incarnation;
}
