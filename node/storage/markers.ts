import { hash } from 'node:crypto';
import * as v from 'valibot';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import type { Config } from '../config/config.ts';
import { recordTable } from './record-table.ts';

/** Markers in a row: on average when the store is full, and at most. */
const PER_ROW = { usual: 8, max: 20 };
/** Bytes of `storage.budget` for which there is room for one marker, which takes about 100. */
const BUDGET_PER_MARKER = 4_096;
const CACHED_ROWS = 1_024;

const MARKER = v.object({
  /** The names in Vary. */
  names: v.pipe(v.array(v.string()), v.readonly()),
  /** Responses that only the cookies or parameters of their requests kept from the store, by variant and names of cookies. */
  withheld: v.array(
    v.object({
      variant: v.string(),
      isShareable: v.boolean(),
      length: v.number(),
      fingerprint: v.string(),
      /** Hashes of the names of the request's session cookies. */
      cookies: v.optional(v.array(v.string()), []),
      /** The time in which the response would be fresh, demand ms. Markers of 0.4.0 and earlier have none. */
      fresh: v.optional(v.tuple([v.number(), v.number()]), [0, 0]),
    }),
  ),
  /** Whether a request without cookies has got one of them, too. */
  isMatched: v.boolean(),
  /** Until when requests keep their cookies, real Unix ms. */
  pausedUntil: v.number(),
});
export const MARKERS = recordTable('markers', v.array(v.tuple([v.string(), MARKER])));

/** What clients with cookies have got for a URL. It has no body, and of the headers only hashes. */
export type Marker = Readonly<v.InferOutput<typeof MARKER>>;
/** Markers by the hashes of their names, newest first. */
type Row = [id: string, marker: Marker][];

/**
 * The markers of a PoP, in a hash table on disk with room for as many URLs as the store has. A full row drops its oldest
 * marker, so the table needs neither an index in memory nor a cleaner. A lost marker costs one request to the origin, so
 * no request waits for a write or fails with it.
 */
export class Markers {
  readonly #table: Table<Row>;
  readonly #rows: number;
  readonly #cached = new BoundedMap<string, Promise<Row>>(CACHED_ROWS);

  constructor(
    database: Pick<Database, 'table'>,
    { objects, budget }: Pick<Config['storage'], 'objects' | 'budget'>,
  ) {
    this.#table = database.table(MARKERS);
    this.#rows = Math.ceil(Math.max(1, Math.min(objects, budget / BUDGET_PER_MARKER)) / PER_ROW.usual);
  }

  get(name: string): Promise<Marker | undefined> {
    const { id, key } = this.#placeOf(name);
    return this.#row(key).then((row) => row.find(([other]) => other === id)?.[1]);
  }

  /** Replaces a marker, unless `change` returns the same one. Each later `get` sees the result. */
  update(name: string, change: (marker: Marker | undefined) => Marker | undefined): void {
    const { id, key } = this.#placeOf(name);
    void this.#row(key).then((row) => {
      const at = row.findIndex(([other]) => other === id);
      const marker = change(row[at]?.[1]);
      if (!marker || marker === row[at]?.[1]) return;
      row.splice(at < 0 ? PER_ROW.max - 1 : at, 1);
      row.unshift([id, marker]);
      this.#table.put(key, row).catch(() => undefined);
    });
  }

  #placeOf(name: string): { readonly id: string; readonly key: string } {
    const digest = hash('sha256', name, 'buffer');
    return { id: digest.toString('base64', 4, 16), key: String(digest.readUInt32LE() % this.#rows) };
  }

  #row(key: string): Promise<Row> {
    const row =
      this.#cached.get(key) ??
      this.#table.get(key).then(
        (found) => found ?? [],
        (): Row => [],
      );
    this.#cached.set(key, row);
    return row;
  }
}
