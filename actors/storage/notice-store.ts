import * as v from 'valibot';
import { codeOf, PresageError } from '../../protocol/errors.ts';
import { Ledger, type LedgerOptions } from '../../protocol/notices/ledger.ts';
import {
  MAX_NOTICE_BYTES,
  type Notice,
  SIGNATURE_BYTES,
  type UnverifiedNotice,
  unverifiedOf,
} from '../../protocol/notices/notice.ts';
import type { Database, Table, TableSpec, TableWrite } from '../../protocol/ports/database.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Metrics } from '../../protocol/ports/metrics.ts';
import { decode, encode, type MessageSpec } from '../../protocol/wire/codec.ts';
import { bytes, uint } from '../../protocol/wire/schemas.ts';
import { META } from './meta.ts';

/** Key of the summary, after those of all notices. */
const SUMMARY = '~';
const OWN_SEQ = 'notice.seq';

/** Number of notices on disk and the exclusive or of their ids, by which a lost notice is detected. */
interface Summary {
  readonly count: number;
  readonly sum: bigint;
}
type Row = UnverifiedNotice | Summary;

/** `[bytes, signature]` of a notice, or `[count, sum]` */
const ROW = {
  name: 'notice row',
  maxBytes: 2 * MAX_NOTICE_BYTES,
  depth: 1,
  elements: 4,
  schema: v.union([
    v.strictTuple([bytes(MAX_NOTICE_BYTES), bytes(SIGNATURE_BYTES, SIGNATURE_BYTES)]),
    v.strictTuple([uint(), bytes(8, 8)]),
  ]),
} satisfies MessageSpec<v.GenericSchema>;

const isSummary = (row: Row): row is Summary => 'sum' in row;

const NOTICES: TableSpec<Row> = {
  name: 'notices',
  encode: (row) =>
    encode(
      isSummary(row) ? [row.count, Buffer.from(row.sum.toString(16).padStart(16, '0'), 'hex')] : [...row],
    ),
  decode: (data) => {
    const [first, second] = decode(data, ROW);
    return typeof first === 'number'
      ? { count: first, sum: BigInt(`0x${Buffer.from(second).toString('hex')}`) }
      : [first, second];
  },
};

interface PendingWrite {
  readonly puts: readonly Notice[];
  readonly removes: readonly Notice[];
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export interface NoticeStoreDeps {
  readonly database: Database;
  readonly log: Log;
  readonly metrics: Metrics;
}

/**
 * The notices of this PoP, in memory and on disk. The store outlives restarts of the actors, so that the edge never
 * serves without the purges. Writes are fsynced in the order in which they are requested.
 */
export class NoticeStore {
  readonly ledger: Ledger;
  /** Whether notices were lost on disk. Stored content may then have been purged. */
  damaged = false;
  /** Whether this PoP has all notices of at least one peer. Maintained by the actor. */
  reconciled = false;
  /** Whether this PoP started without peers, or has reconciled with one since. */
  caughtUp = false;
  readonly #deps: NoticeStoreDeps;
  readonly #table: Table<Row>;
  readonly #meta: Table<number>;
  /** Ids on disk. */
  readonly #stored = new Set<string>();
  #sum = 0n;
  /** This PoP's last sequence number, as stored in the table `meta`. */
  #storedOwnSeq = 0;
  #queue: PendingWrite[] = [];
  #writing: Promise<void> | undefined;

  private constructor(options: LedgerOptions, deps: NoticeStoreDeps) {
    this.#deps = deps;
    this.ledger = new Ledger(options);
    this.#table = deps.database.table(NOTICES);
    this.#meta = deps.database.table(META);
  }

  /** Reads all notices from disk. `alone`: no peer is configured, so that there is none to reconcile with. */
  static async open(
    { alone, ...options }: LedgerOptions & { readonly alone: boolean },
    deps: NoticeStoreDeps,
  ): Promise<NoticeStore> {
    const store = new NoticeStore(options, deps);
    await store.#load();
    store.reconciled = alone && !store.damaged;
    store.caughtUp = alone;
    return store;
  }

  async #load(): Promise<void> {
    const { log, metrics } = this.#deps;
    let summary: Summary = { count: 0, sum: 0n };
    const replaced: Notice[] = [];
    for await (const [key, row] of this.#table.entries()) {
      if (isSummary(row)) {
        summary = row;
        continue;
      }
      try {
        const notice = this.ledger.read(row);
        if (keyOf(notice) !== key)
          throw new PresageError('STORE_CORRUPT', 'notice is stored under the wrong key');
        this.#stored.add(notice.id);
        this.#sum ^= numberOf(notice.id);
        replaced.push(...(this.ledger.apply(notice) ?? [notice]));
      } catch (error) {
        metrics.count('errors_total', { code: codeOf(error, 'STORE_CORRUPT') });
      }
    }
    this.#storedOwnSeq = (await this.#meta.get(OWN_SEQ)) ?? 0;
    this.ledger.restoreOwnSeq(this.#storedOwnSeq);
    this.damaged = summary.count !== this.#stored.size || summary.sum !== this.#sum;
    if (this.damaged) {
      metrics.count('errors_total', { code: 'STORE_CORRUPT' });
      log.error('purges were lost on disk; stored content is revalidated until a peer has sent them again', {
        expected: summary.count,
        found: this.#stored.size,
      });
      await this.write([], []);
    }
    // On a full disk this fails, and the next start tries again.
    if (replaced.length > 0) this.write([], replaced).catch(() => undefined);
  }

  /** Returns the notices that are active but not on disk, for example because the actor failed before writing them. */
  unwritten(): Notice[] {
    return [...this.ledger.list()].filter(({ id }) => !this.#stored.has(id));
  }

  /** Resolves after fsync. Throws `STORE_*`. */
  write(puts: readonly Notice[], removes: readonly Notice[]): Promise<void> {
    const written = new Promise<void>((resolve, reject) => {
      this.#queue.push({ puts, removes, resolve, reject });
    });
    this.#writing ??= this.#drain();
    return written;
  }

  /** Writes one batch at a time, so that a removal cannot precede an earlier put. Queued writes share an fsync. */
  async #drain(): Promise<void> {
    while (this.#queue.length > 0) {
      const batch = this.#queue;
      this.#queue = [];
      try {
        await this.#writeAll(batch);
        for (const { resolve } of batch) resolve();
      } catch (error) {
        for (const { reject } of batch) reject(error);
      }
    }
    // No `await` between the last queue check and this line, or a write queued in between would never start.
    this.#writing = undefined;
  }

  async #writeAll(batch: readonly PendingWrite[]): Promise<void> {
    const writes = new Map<string, TableWrite<Row>>();
    const isStored = new Map<string, boolean>();
    for (const { puts, removes } of batch) {
      for (const notice of puts) {
        const key = keyOf(notice);
        writes.set(key, { type: 'put', key, value: unverifiedOf(notice) });
        isStored.set(notice.id, true);
      }
      for (const notice of removes) {
        const key = keyOf(notice);
        writes.set(key, { type: 'del', key });
        isStored.set(notice.id, false);
      }
    }
    let count = this.#stored.size;
    let sum = this.#sum;
    for (const [id, stored] of isStored) {
      if (stored === this.#stored.has(id)) continue;
      count += stored ? 1 : -1;
      sum ^= numberOf(id);
    }
    const summary: TableWrite<Row> = { type: 'put', key: SUMMARY, value: { count, sum } };
    await this.#table.batch([...writes.values(), summary], { sync: true });
    for (const [id, stored] of isStored) {
      if (stored) this.#stored.add(id);
      else this.#stored.delete(id);
    }
    this.#sum = sum;
    this.#storeOwnSeq();
  }

  /** Stores this PoP's last sequence number separately, in case its last notice gets damaged. */
  #storeOwnSeq(): void {
    const seq = this.ledger.lastOwnSeq;
    // Most notices come from other PoPs. Each would cost another write.
    if (seq === this.#storedOwnSeq) return;
    this.#storedOwnSeq = seq;
    this.#meta.put(OWN_SEQ, seq).catch(() => {
      this.#storedOwnSeq = -1;
    });
  }

  /** Waits for the writes in progress. */
  async flush(): Promise<void> {
    await this.#writing;
  }
}

const keyOf = ({ issuer, id }: Notice): string => `${issuer}/${id}`;
const numberOf = (id: string): bigint => BigInt(`0x${id}`);
