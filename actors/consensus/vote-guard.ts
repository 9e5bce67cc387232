import { OwnVotes } from '../../protocol/consensus/agreement/votes.ts';
import type { Database, Table, TableSpec } from '../../protocol/core/ports/database.ts';
import type { Disk } from '../../protocol/core/ports/disk.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { type Mark, Witness } from '../services/storage/witness.ts';

/** Ends the key of this PoP's votes in the table `agreement`. Before it are 16 hex digits that name the chain. */
const OWN = '/own/own';

/** Keeps a PoP whose database has lost votes from voting again at their height, where it could contradict itself. */
export class VoteGuard {
  /** Undefined for a standalone PoP, whose votes no other PoP has seen. */
  readonly #witness: Witness | undefined;
  readonly #log: Log;

  private constructor(witness: Witness | undefined, log: Log) {
    this.#witness = witness;
    this.#log = log;
  }

  /** `disk` is undefined for a standalone PoP. */
  static async open(disk: Disk | undefined, log: Log): Promise<VoteGuard> {
    return new VoteGuard(disk && (await Witness.open(disk, 'votes')), log);
  }

  /** Returns the database for consensus. */
  around(database: Database): Database {
    return {
      table: (spec) =>
        spec.name === 'agreement' ? this.#guarded(database.table(spec), spec) : database.table(spec),
      close: () => database.close(),
    };
  }

  async close(): Promise<void> {
    await this.#witness?.close();
  }

  #guarded<V>(table: Table<V>, spec: TableSpec<V>): Table<V> {
    const batch: Table<V>['batch'] = async (writes, options) => {
      await table.batch(writes, options);
      const own = this.#witness && writes.findLast(({ key }) => key.endsWith(OWN));
      const mark = own?.type === 'put' && markOf(own.key, spec.encode(own.value));
      // Write the witness file after the database, so that a crash between the two does not look like lost votes.
      if (mark) await this.#witness?.write(mark);
    };
    return {
      name: table.name,
      get: (key) => table.get(key),
      entries: (range) => this.#checked(table.entries(range), spec),
      put: (key, value, options) => batch([{ type: 'put', key, value }], options),
      del: (key, options) => table.del(key, options),
      batch,
    };
  }

  /** Replaces outdated votes by empty ones of the next height. This PoP abstains until it reaches that one. */
  async *#checked<V>(entries: AsyncIterable<[string, V]>, spec: TableSpec<V>): AsyncIterable<[string, V]> {
    const witnessed = await this.#witness?.read();
    let isLost = witnessed !== undefined;
    for await (const [key, value] of entries) {
      // A standalone PoP forgets its votes, because no peer could decide a height at which it abstains.
      if (key.endsWith(OWN) && !this.#witness) continue;
      const mark = key.endsWith(OWN) ? markOf(key, spec.encode(value)) : undefined;
      if (mark && mark[2] === witnessed?.[2]) {
        isLost = (mark[0] - witnessed[0] || mark[1] - witnessed[1]) < 0;
        if (isLost) continue;
      }
      // Update the witness file before these votes are sent, because a crash may have left them only in the database.
      if (mark && !isLost) await this.#witness?.write(mark).catch(() => undefined);
      yield [key, value];
    }
    if (!isLost || !witnessed) return;
    const [height, , chain] = witnessed;
    this.#log.warn('the last votes are not on disk; this PoP does not vote again at their height', {
      height,
    });
    yield [chain.toString(16).padStart(16, '0') + OWN, spec.decode(new OwnVotes(height + 1, 1).encode())];
  }
}

/** Returns the height, the number and the chain of votes. */
function markOf(key: string, record: Uint8Array): Mark | undefined {
  try {
    const { height, seq } = OwnVotes.decode(record);
    return [height, seq, BigInt(`0x${key.slice(0, -OWN.length)}`)];
  } catch {
    return undefined;
  }
}
