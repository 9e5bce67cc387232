import type { Key16, PopId, SiteId } from '../../protocol/core/ids.ts';
import type { Database, Table, TableWrite } from '../../protocol/core/ports/database.ts';
import { type LoggedWrite, WriteLog } from '../../protocol/purge/invalidation/write-log.ts';
import { META } from '../services/storage/meta.ts';

// Keeps the `WriteLog` and the `OwnDeletions` across restarts. The rows name no URL:
//
// - `write/<position>/<site>/<key16>` is 1 for a soft write, and 0 for a hard one.
// - `told/<peer>` is the position of the first write that this peer lacks.
// - `end` is the position of the next write.
// - `own/<key16>` is 0. This PoP may still have an old response of that URL on disk.
//
// The clock may have been set since, so a restored write counts as one at the start. That can cost a peer one more fetch.

const ROWS = { ...META, name: 'writeReports' } as const;

const keyOf = ({ position, site, key16 }: LoggedWrite): string => `write/${position}/${site}/${key16}`;

export class SavedWrites {
  readonly log: WriteLog;
  /** The URLs that the last run was still `deleting`. */
  readonly undeleted: Key16[];
  readonly #database: Database;
  readonly #table: Table<number>;
  #unsaved = new Map<string, TableWrite<number>>();
  /** The last batch. `#next` is set until it begins, and takes all changes until then. */
  #saving = Promise.resolve();
  #next: Promise<void> | undefined;

  private constructor(
    database: Database,
    writes: LoggedWrite[],
    told: Map<PopId, number>,
    end: number,
    undeleted: Key16[],
  ) {
    this.undeleted = undeleted;
    this.#database = database;
    this.#table = database.table(ROWS);
    this.log = new WriteLog(writes, told, end, {
      added: (write) => this.#put(keyOf(write), Number(write.soft)),
      dropped: (write) => this.#delete(keyOf(write)),
      told: (peer, position) => this.#put(`told/${peer}`, position),
    });
  }

  /** `now` is monotonic ms. */
  static async open(database: Database, now: number): Promise<SavedWrites> {
    const undeleted: Key16[] = [];
    const writes: LoggedWrite[] = [];
    const told = new Map<PopId, number>();
    let end = 0;
    for await (const [key, value] of database.table(ROWS).entries()) {
      const [kind, name, site, key16] = key.split('/') as [string, string, SiteId, Key16];
      if (kind === 'write') writes.push({ position: Number(name), site, key16, soft: value === 1, at: now });
      if (kind === 'told') told.set(name as PopId, value);
      if (kind === 'own') undeleted.push(name as Key16);
      end = Math.max(end, kind === 'write' ? Number(name) + 1 : value);
    }
    writes.sort((a, b) => a.position - b.position);
    return new SavedWrites(database, writes, told, end, undeleted);
  }

  /** Whether no change waits for a batch. */
  get isIdle(): boolean {
    return this.#unsaved.size === 0;
  }

  /** Whether the database fails or hangs, so that it takes no purges either. */
  get isFailing(): boolean {
    return this.#database.writeFailure !== undefined;
  }

  deleting(key16: Key16): void {
    this.#put(`own/${key16}`, 0);
  }

  deleted(key16: Key16): void {
    this.#delete(`own/${key16}`);
  }

  /** Resolves after an fsync, which concurrent calls share, or at once if the database fails or hangs. Never rejects. */
  save(): Promise<void> {
    if (this.isFailing || this.#database.isOnReserve) return Promise.resolve();
    if (this.isIdle) return this.#saving;
    this.#next ??= this.#saving.then(() => this.#write());
    this.#saving = this.#next;
    return this.#next;
  }

  #put(key: string, value: number): void {
    this.#unsaved.set(key, { type: 'put', key, value });
  }

  #delete(key: string): void {
    if (!this.#unsaved.delete(key)) this.#unsaved.set(key, { type: 'del', key });
  }

  async #write(): Promise<void> {
    this.#put('end', this.log.end);
    const batch = this.#unsaved;
    this.#unsaved = new Map();
    this.#next = undefined;
    try {
      await this.#table.batch([...batch.values()], { sync: true });
    } catch {
      for (const [key, row] of this.#unsaved)
        if (row.type === 'put' || !batch.delete(key)) batch.set(key, row);
      this.#unsaved = batch;
    }
  }
}
