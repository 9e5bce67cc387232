import * as v from 'valibot';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { type Key16, key16Of, type ResourceKey, type SiteId } from '../../../protocol/core/ids.ts';
import type { Database, Table, TableSpec } from '../../../protocol/core/ports/database.ts';
import { MAX_RECORD_BYTES } from '../../../protocol/core/ports/entries.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { fileOfHead, isSameVersion, sliceCount, sliceKey, sliceOf } from '../../../protocol/core/slices.ts';
import { decode, encode } from '../../../protocol/core/wire/codec.ts';
import { rows, text } from '../../../protocol/core/wire/schemas.ts';
import { META } from './meta.ts';

// The URLs that have slices at this PoP. A write must end them with a purge, or they would follow the head of a new file
// that has kept its size and validator. But the key of a slice names its version, so a URL does not lead to its slices. Nor
// does its head, which may have been evicted or replaced, or may never have come.
//
// So a URL is listed here from the first request for a slice on, also on disk. Its row names the versions that have slices. Each new row
// pays for a look at two older ones, which go if none of their slices is left.
//
// - A URL with slices is always listed. One without may be, and a write to it then costs a purge.
// - A store of an earlier release is listed once, in the background. Until then, each stored URL counts.

/** Number of versions that need no write to the database, because they were listed last. */
const RECENT_MAX = 4_096;
/** A row with this many versions has no room for the next, and so stays until a write. */
const VERSIONS_MAX = 32;
/** Slices that are looked up before clients get their turn. */
const LOOKUPS_IN_TURN = 256;
const PRUNED_ROWS = 2;
/** The key in `META` that says that the table is complete. */
const LISTED = 'sliced-files';

/** A site, and for each version with slices the key of one, at which the search for them begins. */
type Row = [site: SiteId, versions: string[]];

const SCHEMA = v.strictTuple([text(256), rows(text(65_536), VERSIONS_MAX)]);
const SLICED_FILES: TableSpec<Row> = {
  name: 'slicedFiles',
  encode: (row) => encode(row),
  decode: (data) =>
    decode(data, {
      name: 'sliced file',
      maxBytes: VERSIONS_MAX * MAX_RECORD_BYTES,
      schema: SCHEMA,
    }) as Row,
};

/** A number takes a fraction of the memory of a key, and two keys never have the same in practice. */
const numberOf = (key16: string): number => Number.parseInt(key16.slice(0, 13), 16);

export interface SlicedFilesDeps {
  readonly database: Database;
  secretOf(site: SiteId): Uint8Array | undefined;
  /** Whether a resource may be stored. */
  has(key16: Key16): boolean;
  /** Whether a disk is absent, whose slices may return. */
  isDiskAway(): boolean;
  yieldTurn(): Promise<void>;
}

export class SlicedFiles {
  readonly #deps: SlicedFilesDeps;
  readonly #table: Table<Row>;
  readonly #listed = new Set<number>();
  /** The version of each URL that was listed last, or an empty text after a head. */
  readonly #recent = new BoundedMap<Key16, string>(RECENT_MAX);
  #isComplete = false;
  #isClosed = false;
  /** The last row that was looked at. */
  #cursor = '';
  /** Changes of the table run one after the other. Never rejects. */
  #changes: Promise<void> = Promise.resolve();

  constructor(deps: SlicedFilesDeps) {
    this.#deps = deps;
    this.#table = deps.database.table(SLICED_FILES);
  }

  /** Loads the table. If it is not complete, it then lists the `stored` replicas in the background. */
  async open(stored: AsyncIterable<Replica>): Promise<void> {
    const meta = this.#deps.database.table(META);
    for await (const [key16] of this.#table.entries()) this.#listed.add(numberOf(key16));
    this.#isComplete = (await meta.get(LISTED)) !== undefined && !this.#deps.database.wasRepaired;
    const list = async (): Promise<void> => {
      for await (const replica of stored) {
        if (this.#isClosed) return;
        if (this.note(replica)) await this.#changes;
      }
      this.#isComplete = true;
      if (!this.#deps.isDiskAway()) this.#change(() => meta.put(LISTED, 1));
    };
    // Ignore a failure, which the store has reported. The next start tries again.
    if (!this.#isComplete) list().catch(() => undefined);
  }

  /** Whether a URL may have slices. */
  has(key16: Key16): boolean {
    return this.#listed.has(numberOf(key16)) || (!this.#isComplete && this.#deps.has(key16));
  }

  /** Lists the file of a head or a slice, and returns whether that needed a write. Does nothing for another resource. */
  note(resource: { readonly key: ResourceKey; readonly site: SiteId } | Replica): boolean {
    const slice = sliceOf(resource.key);
    const file = slice?.file ?? ('status' in resource ? fileOfHead(resource) : undefined);
    const secret = file && this.#deps.secretOf(resource.site);
    if (!file || !secret) return false;
    const [key16, version] = [key16Of(file.key, secret), slice ? sliceKey({ file, index: 0 }) : ''];
    if (slice ? this.#recent.get(key16) === version : this.#recent.has(key16)) return false;
    this.#recent.set(key16, version);
    this.#listed.add(numberOf(key16));
    this.#change(async () => {
      const row = await this.#table.get(key16);
      const [, versions = []] = row ?? [];
      const isNamed = versions.some((other) => isSameVersion(sliceOf(other)?.file ?? file, file));
      if (row && (!slice || isNamed || versions.length === VERSIONS_MAX)) return;
      const left = await this.#withSlices(versions, secret);
      await this.#table.put(key16, [resource.site, slice ? [...left, resource.key] : left]);
      if (!row) await this.#prune();
    });
    return true;
  }

  /** Forgets a URL whose slices a purge is about to end. */
  forget(key16: Key16): void {
    this.#recent.delete(key16);
    if (this.#listed.delete(numberOf(key16))) this.#change(() => this.#table.del(key16));
  }

  /** Resolves when the changes so far are written, or have failed. */
  close(): Promise<void> {
    this.#isClosed = true;
    return this.#changes;
  }

  #change(write: () => Promise<void>): void {
    // Ignore a failure, which the database has reported. The list in memory is still right.
    if (!this.#isClosed) this.#changes = this.#changes.then(write).catch(() => undefined);
  }

  async #prune(): Promise<void> {
    const next: [string, Row][] = [];
    for await (const row of this.#table.entries({ gte: `${this.#cursor}\0`, limit: PRUNED_ROWS }))
      next.push(row);
    this.#cursor = next.length < PRUNED_ROWS ? '' : (next.at(-1)?.[0] ?? '');
    for (const [name, [site, versions]] of next) {
      const [key16, secret] = [name as Key16, this.#deps.secretOf(site)];
      const isInUse = (): boolean => this.#recent.has(key16) || this.#deps.has(key16);
      // A site that the charter has lost may return with its responses.
      if (!secret || isInUse() || versions.length === VERSIONS_MAX) continue;
      if ((await this.#withSlices(versions, secret)).length === 0 && !isInUse()) this.forget(key16);
    }
  }

  async #withSlices(versions: readonly string[], secret: Uint8Array): Promise<string[]> {
    const left: string[] = [];
    for (const version of versions) if (await this.#hasSlices(version, secret)) left.push(version);
    return left;
  }

  async #hasSlices(version: string, secret: Uint8Array): Promise<boolean> {
    const first = sliceOf(version);
    if (!first) return false;
    const { file } = first;
    const count = sliceCount(file);
    for (let step = 0; step < count; step++) {
      if (step % LOOKUPS_IN_TURN === LOOKUPS_IN_TURN - 1) await this.#deps.yieldTurn();
      const key16 = key16Of(sliceKey({ file, index: (first.index + step) % count }), secret);
      if (this.#deps.isDiskAway() || this.#deps.has(key16)) return true;
    }
    return false;
  }
}
