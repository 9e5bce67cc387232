import { hash } from 'node:crypto';
import type { TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import {
  isDecidable,
  type Revocation,
  verifyRevocations,
} from '../../protocol/cluster/membership/revocation.ts';
import { RevocationSet } from '../../protocol/cluster/membership/revocation-set.ts';
import { operationBytesMax } from '../../protocol/consensus/decision/proposal.ts';
import { encodeOperation } from '../../protocol/consensus/decision/roster.ts';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { OPERATOR_DOCUMENTS } from './charter.ts';
import type { DocumentExchange } from './document-exchange.ts';
import { type RevocationPaths, readRevocations } from './files.ts';

/** The range of the keys under which lists are stored. */
const STORED = { gte: 'revocations ', lt: 'revocations!' };

export interface RevocationsOptions {
  /** Undefined for a standalone PoP. */
  readonly trust: TrustAnchor | undefined;
  readonly paths: RevocationPaths;
}

/**
 * Stores the revocation lists. The peer exchange spreads a list and closes connections immediately. Consensus
 * then removes the revoked PoPs from the roster, at the same height on every PoP.
 */
export class Revocations {
  readonly #options: RevocationsOptions;
  readonly #log: Log;
  readonly #table: Table<Uint8Array>;
  /** Undefined for a standalone PoP. */
  readonly #set: RevocationSet | undefined;
  #stored = new Set<string>();
  #writes = Promise.resolve();
  #documents: DocumentExchange | undefined;
  #revoke: (signed: Uint8Array) => void = () => undefined;
  /** Highest decided version that this PoP has requested from peers. */
  #wanted = 0;
  #warned = 0;
  readonly #watchers: (() => void)[] = [];

  private constructor(options: RevocationsOptions, table: Table<Uint8Array>, log: Log) {
    this.#options = options;
    this.#table = table;
    this.#log = log;
    this.#set = options.trust && new RevocationSet(options.trust);
  }

  /** Restores the stored lists, and adds `others` to them. */
  static async open(
    options: RevocationsOptions,
    others: readonly (Uint8Array | undefined)[],
    { database, log }: { database: Database; log: Log },
  ): Promise<Revocations> {
    const revocations = new Revocations(options, database.table(OPERATOR_DOCUMENTS), log);
    const add = (signed: Uint8Array): boolean => {
      try {
        return revocations.#set?.add(signed) === true;
      } catch (error) {
        log.warn('saved revocations are damaged or belong to another cluster', { code: codeOf(error) });
        return false;
      }
    };
    for await (const [key, signed] of revocations.#table.entries(STORED))
      if (add(signed)) revocations.#stored.add(key);
    for (const signed of others) if (signed && add(signed)) void revocations.save();
    return revocations;
  }

  get revoked(): readonly Revocation[] {
    return this.#set?.revoked ?? [];
  }

  /** See `RevocationSet.lists`. */
  get lists(): Uint8Array[] {
    return this.#set?.lists ?? [];
  }

  get #newest(): { readonly version: number; readonly signed: Uint8Array } | undefined {
    const [signed] = this.lists;
    return this.#set && signed && { version: this.#set.version, signed };
  }

  has(key: PopId): boolean {
    return this.#set?.has(key) === true;
  }

  /** Resolves when all lists are on disk. Throws `STORE_*`, and also logs it. */
  save(): Promise<void> {
    const written = this.#writes.then(async () => {
      const wanted = new Map(this.lists.map((list) => [STORED.gte + hash('sha256', list), list]));
      const writes = [
        ...[...wanted].flatMap(([key, value]) =>
          this.#stored.has(key) ? [] : { type: 'put' as const, key, value },
        ),
        ...[...this.#stored].flatMap((key) => (wanted.has(key) ? [] : { type: 'del' as const, key })),
      ];
      if (writes.length > 0) await this.#table.batch(writes, { sync: true });
      this.#stored = new Set(wanted.keys());
    });
    this.#writes = written.catch((error: unknown) =>
      this.#log.warn('revocations could not be stored', { code: codeOf(error) }),
    );
    return written;
  }

  /** Calls `changed` after each new list. */
  watch(changed: () => void): void {
    this.#watchers.push(changed);
  }

  /** Records a list that the network has applied. */
  learned(signed: Uint8Array): void {
    if (!this.#set?.add(signed)) return;
    void this.save();
    for (const changed of this.#watchers) changed();
  }

  /** Starts serving the list to peers. `revoke` must apply a list to the network. */
  connect(documents: DocumentExchange, revoke: (signed: Uint8Array) => void): void {
    this.#documents = documents;
    this.#revoke = revoke;
    documents.offer((wanted) =>
      wanted.kind === 'revocations' && this.#newest && this.#newest.version >= wanted.version
        ? this.#newest.signed
        : undefined,
    );
  }

  /** Returns the operation that proposes the newest list, if it is undecided and fits the limit for `members` PoPs. */
  operationFor(decided: number, members: number): Uint8Array | undefined {
    const newest = this.#newest;
    if (!newest || newest.version <= decided || !isDecidable(newest.signed)) return undefined;
    const operation = encodeOperation({ kind: 'ban', revocations: newest.signed });
    if (operation.length <= operationBytesMax(members)) return operation;
    if (this.#warned < newest.version) {
      this.#warned = newest.version;
      const size = { bytes: operation.length, most: operationBytesMax(members) };
      this.#log.warn('revocation list is too long for consensus; only the peer exchange spreads it', size);
    }
    return undefined;
  }

  /** Fetches the decided version from peers if it is missing. Call this after every decision. */
  decided(version: number): void {
    const { trust } = this.#options;
    const documents = this.#documents;
    if (!trust || !documents || version <= (this.#newest?.version ?? 0) || version <= this.#wanted) return;
    this.#wanted = version;
    const accept = (signed: Uint8Array) => {
      if (verifyRevocations(signed, trust.operatorKey, trust.genesis).version >= version) return signed;
      throw new PresageError('ADMIT_CERTIFICATE', 'the peer sent an older revocation list than requested');
    };
    const needed = () => version > (this.#newest?.version ?? 0) && version >= this.#wanted;
    void documents.obtain({ kind: 'revocations', version }, accept, needed).then((signed) => {
      if (signed) this.#revoke(signed);
    });
  }

  /** Reloads `cluster.revocations` on SIGHUP. */
  async reread(): Promise<void> {
    try {
      const signed = await readRevocations(this.#options.paths);
      if (signed) this.#revoke(signed);
    } catch (error) {
      this.#log.error('cluster.revocations cannot be read; keeping the active list', {
        code: codeOf(error),
        error,
      });
    }
  }
}
