import type { Key16, PopId, SiteId } from '../../protocol/core/ids.ts';
import type { Database, Table, TableWrite } from '../../protocol/core/ports/database.ts';
import { type LoggedWrite, WriteLog } from '../../protocol/purge/invalidation/write-log.ts';
import { META } from '../services/storage/meta.ts';

// Keeps the `WriteLog` across restarts. Its rows name no URL:
//
// - `write/<position>/<site>/<key16>` is 1 for a soft write, and 0 for a hard one.
// - `told/<peer>` is the position of the first write that this peer lacks.
// - `end` is the position of the next write.
//
// The clock may have been set since, so a restored write counts as one at the start. That can cost a peer one more fetch.

const keyOf = ({ position, site, key16 }: LoggedWrite): string => `write/${position}/${site}/${key16}`;

export class SavedWrites {
  readonly log: WriteLog;
  readonly #table: Table<number>;
  #unsaved = new Map<string, TableWrite<number>>();
  /** The last batch. `#next` is set until it begins, and takes all changes until then. */
  #saving = Promise.resolve();
  #next: Promise<void> | undefined;
  #isSynced = true;
  #hasFailed = false;

  private constructor(table: Table<number>, writes: LoggedWrite[], told: Map<PopId, number>, end: number) {
    this.#table = table;
    this.log = new WriteLog(writes, told, end, {
      added: (write) => this.#put(keyOf(write), Number(write.soft)),
      dropped: (write) => {
        const key = keyOf(write);
        if (!this.#unsaved.delete(key)) this.#unsaved.set(key, { type: 'del', key });
      },
      told: (peer, position) => this.#put(`told/${peer}`, position),
    });
  }

  /** `now` is monotonic ms. */
  static async open(database: Database, now: number): Promise<SavedWrites> {
    const table = database.table({ ...META, name: 'writeReports' });
    const writes: LoggedWrite[] = [];
    const told = new Map<PopId, number>();
    let end = 0;
    for await (const [key, value] of table.entries()) {
      const [kind, name, site, key16] = key.split('/') as [string, string, SiteId, Key16];
      if (kind === 'write') writes.push({ position: Number(name), site, key16, soft: value === 1, at: now });
      if (kind === 'told') told.set(name as PopId, value);
      end = Math.max(end, kind === 'write' ? Number(name) + 1 : value);
    }
    writes.sort((a, b) => a.position - b.position);
    return new SavedWrites(table, writes, told, end);
  }

  /** Resolves when the log survives the end of the process. Never rejects: after a failure, only `sync` tries again. */
  save(): Promise<void> {
    if (this.#unsaved.size === 0 || this.#hasFailed) return this.#saving;
    this.#next ??= this.#saving.then(() => this.#write());
    this.#saving = this.#next;
    return this.#next;
  }

  /** Like `save`, but the writes also survive a power failure. Clients do not wait for this, because beacons are writes too. */
  sync(): Promise<void> {
    if (!this.#isSynced) this.#put('end', this.log.end);
    this.#isSynced = true;
    this.#hasFailed = false;
    return this.save();
  }

  #put(key: string, value: number): void {
    this.#isSynced = false;
    this.#unsaved.set(key, { type: 'put', key, value });
  }

  async #write(): Promise<void> {
    const batch = this.#unsaved;
    this.#unsaved = new Map();
    this.#next = undefined;
    try {
      await this.#table.batch([...batch.values()], { sync: batch.has('end') });
    } catch {
      for (const [key, row] of this.#unsaved)
        if (row.type === 'put' || !batch.delete(key)) batch.set(key, row);
      this.#unsaved = batch;
      this.#hasFailed = true;
    }
  }
}
