import type { TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import {
  FIRST_GENERATION,
  type Generation,
  isLater,
  type MemberList,
  verifyMembers,
} from '../../protocol/cluster/membership/members.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { OPERATOR_DOCUMENTS } from './charter.ts';
import type { DocumentExchange } from './document-exchange.ts';
import { type MembersPaths, readMembers } from './files.ts';
import type { Founders } from './founders.ts';
import type { ClusterGenesis } from './identity.ts';

const RECORD = 'members';
/** A list that waited for the upgrade of a PoP, in releases up to 0.8.0. */
const WAITING_RECORD = 'waiting members';
/** Interval between attempts to store a list, real ms. */
const RETRY_MS = 5_000;

export interface MembersOptions {
  /** Undefined for a standalone PoP. */
  readonly trust: TrustAnchor | undefined;
  readonly paths: MembersPaths;
  /** The newest list in the files at the start. */
  readonly own: MemberList | undefined;
  readonly founders: Pick<Founders, 'cluster' | 'watch'>;
}

/** Tracks the newest list of members, which names the retired PoPs and the generation of consensus. */
export class Members {
  readonly #options: MembersOptions;
  readonly #table: Table<Uint8Array>;
  readonly #log: Log;
  readonly #listeners: (() => void)[] = [];
  #list: MemberList | undefined;
  #retired: ReadonlyMap<PopId, string> = new Map();
  /**
   * The newest list on disk. Consensus follows only that: it drops the votes of earlier generations, so a crash must
   * not take this PoP back to one.
   */
  #stored: MemberList | undefined;
  #documents: DocumentExchange | undefined;
  #writes = Promise.resolve();

  private constructor(options: MembersOptions, table: Table<Uint8Array>, log: Log) {
    this.#options = options;
    this.#table = table;
    this.#log = log;
    options.founders.watch(() => this.#notify());
  }

  static async open(
    options: MembersOptions,
    { database, log }: { database: Database; log: Log },
  ): Promise<Members> {
    const members = new Members(options, database.table(OPERATOR_DOCUMENTS), log);
    members.#stored = await members.#restore(RECORD);
    if (members.#stored) members.#put(members.#stored);
    for (const list of [await members.#restore(WAITING_RECORD), options.own])
      if (list && members.#isNew(list)) members.#put(list);
    return members;
  }

  /** The list in effect; undefined in the generation of the founders. */
  get list(): MemberList | undefined {
    return this.#list;
  }

  get generation(): Generation {
    return this.#list?.generation ?? FIRST_GENERATION;
  }

  /** Returns the name of a retired PoP, or undefined for any other. */
  retiredName(pop: PopId): string | undefined {
    return this.#retired.get(pop);
  }

  isRetired(pop: PopId): boolean {
    return this.#retired.has(pop);
  }

  /** Returns what consensus starts from, or `undefined` until that is known. */
  cluster(): ClusterGenesis | undefined {
    const { trust, founders } = this.#options;
    const list = this.#stored;
    if (!trust || !list) return founders.cluster();
    const { genesis, operatorKey } = trust;
    const generation = { ...list.generation, retired: list.retired.map(({ pop }) => pop) };
    return { genesis, operatorKey, founders: list.members, generation };
  }

  /** Calls `changed` when a list takes effect, and when `cluster` changes. */
  watch(changed: () => void): void {
    this.#listeners.push(changed);
  }

  connect(documents: DocumentExchange): void {
    this.#documents = documents;
    if (this.#list && this.#list !== this.#stored) this.#storeEventually(this.#list);
  }

  /** Applies a list that is in effect on a peer, if it is newer. Throws `MEMBERS_INVALID`. */
  receive(signed: Uint8Array): void {
    const list = this.#verify(signed);
    if (!list || !this.#isNew(list)) return;
    this.#activate(list);
    this.#storeEventually(list);
  }

  /** Takes a list from the operator, if it is newer. Resolves when it is on disk. Throws `MEMBERS_INVALID` or `STORE_*`. */
  async consider(signed: Uint8Array): Promise<void> {
    const list = this.#verify(signed);
    if (!list || !this.#isNew(list)) return;
    this.#activate(list);
    await this.#store(list);
  }

  /** Reads the files again on SIGHUP. An older list has no effect. */
  async reread(): Promise<void> {
    const { trust, paths } = this.#options;
    try {
      const list = trust && (await readMembers(paths, trust));
      if (list) await this.consider(list.signed);
    } catch (error) {
      this.#log.error('the list of members cannot be read or stored', { code: codeOf(error), error });
    }
  }

  #isNew({ generation }: MemberList): boolean {
    return isLater(generation, this.generation);
  }

  #verify(signed: Uint8Array): MemberList | undefined {
    const { trust } = this.#options;
    return trust && verifyMembers(signed, trust.operatorKey, trust.genesis);
  }

  async #restore(record: string): Promise<MemberList | undefined> {
    try {
      const signed = this.#options.trust && (await this.#table.get(record));
      return signed && this.#verify(signed);
    } catch (error) {
      this.#log.warn('stored list of members is damaged or belongs to another cluster', {
        code: codeOf(error),
      });
      return undefined;
    }
  }

  #put(list: MemberList): void {
    this.#list = list;
    this.#retired = new Map(list.retired.map(({ pop, name }) => [pop, name]));
  }

  #activate(list: MemberList): void {
    const retired = list.retired.filter(({ pop }) => !this.isRetired(pop)).map(({ name }) => name);
    this.#put(list);
    const members = list.members.map(({ certificate }) => certificate.name);
    this.#log.info('list of members activated', { generation: list.generation.number, members, retired });
    this.#notify();
  }

  #storeEventually(list: MemberList): void {
    if (list === this.#list) this.#store(list).catch(() => undefined);
  }

  /** Throws `STORE_*`, and then keeps trying. */
  async #store(list: MemberList): Promise<void> {
    try {
      await this.#write(list);
    } catch (error) {
      this.#log.warn('list of members could not be stored', { code: codeOf(error) });
      this.#documents?.after(RETRY_MS, () => this.#storeEventually(list));
      throw error;
    }
    this.#stored = list;
    this.#notify();
  }

  /** Writes in order, so that an earlier list cannot overtake a later one. */
  #write({ signed: value }: MemberList): Promise<void> {
    const written = this.#writes.then(() =>
      this.#table.batch([{ type: 'put', key: RECORD, value }], { sync: true }),
    );
    this.#writes = written.catch(() => undefined);
    return written;
  }

  #notify(): void {
    for (const changed of this.#listeners) changed();
  }
}
