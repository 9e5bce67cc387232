import { type Founder, verifyFounders } from '../../protocol/cluster/membership/founders.ts';
import type { TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { OPERATOR_DOCUMENTS } from './charter.ts';
import type { DocumentExchange } from './document-exchange.ts';
import type { ClusterGenesis } from './identity.ts';

const RECORD = 'founders';
/** Time without a first decision after which this PoP compares its founders with those of its peers, real ms. */
const COMPARE_MS = 60_000;

export interface FoundersOptions {
  /** Genesis from the configured founders, if any. A standalone PoP is its own founder. */
  readonly cluster: ClusterGenesis | undefined;
  /** The signed list of founders. */
  readonly signed: Uint8Array | undefined;
  /** Undefined for a standalone PoP. */
  readonly trust: TrustAnchor | undefined;
}

/**
 * Provides the founders from which consensus starts. A PoP without the list fetches it from its peers and stores it, so
 * only the first PoPs of a cluster need the file.
 */
export class Founders {
  readonly #options: FoundersOptions;
  readonly #table: Table<Uint8Array>;
  readonly #log: Log;
  readonly #listeners = new Set<(cluster: ClusterGenesis) => void>();
  #cluster: ClusterGenesis | undefined;
  #signed: Uint8Array | undefined;
  #agrees = false;
  #disputed = false;

  private constructor(options: FoundersOptions, table: Table<Uint8Array>, log: Log) {
    this.#options = options;
    this.#table = table;
    this.#log = log;
    this.#cluster = options.cluster;
    this.#signed = options.signed;
  }

  /** Restores a list that was fetched in an earlier run, unless one is configured. */
  static async open(
    options: FoundersOptions,
    { database, log }: { database: Database; log: Log },
  ): Promise<Founders> {
    const founders = new Founders(options, database.table(OPERATOR_DOCUMENTS), log);
    const stored = founders.#cluster === undefined ? await founders.#table.get(RECORD) : undefined;
    try {
      if (stored) founders.#adopt(stored);
    } catch (error) {
      log.warn('stored list of founders is damaged or belongs to another cluster', { code: codeOf(error) });
    }
    return founders;
  }

  /** Returns the cluster's genesis, or `undefined` until the founders are known. */
  cluster(): ClusterGenesis | undefined {
    return this.#cluster;
  }

  /** Calls `listener` once, when the list arrives from a peer. */
  watch(listener: (cluster: ClusterGenesis) => void): void {
    this.#listeners.add(listener);
  }

  /** Starts serving the list to peers, and fetches it if it is missing. */
  connect(documents: DocumentExchange): void {
    documents.offer((wanted) => (wanted.kind === 'founders' ? this.#signed : undefined));
    if (this.#cluster === undefined) this.#ask(documents);
    else documents.after(COMPARE_MS, () => this.#compare(documents));
  }

  /** Records that the cluster has reached a decision, which proves that a quorum has the same list. */
  agreed(): void {
    this.#agrees = true;
    this.#disputed = false;
  }

  /** Whether a peer has a different list, and this PoP has seen no decision yet. */
  get disputed(): boolean {
    return this.#disputed;
  }

  /** Logs an error if a peer has a different list. Otherwise, consensus would stall without a visible reason. */
  #compare(documents: DocumentExchange): void {
    const { trust } = this.#options;
    const own = this.#signed;
    if (!trust || !own) return;
    const differs = (signed: Uint8Array) => {
      verifyFounders(signed, trust.operatorKey, trust.genesis);
      return Buffer.compare(signed, own) === 0 ? undefined : signed;
    };
    void documents
      .obtain({ kind: 'founders' }, differs, () => !this.#agrees)
      .then((other) => {
        if (!other || this.#agrees) return;
        this.#disputed = true;
        this.#log.error('a peer has a different list of founders; use the same cluster.founders on all PoPs');
      });
  }

  #ask(documents: DocumentExchange): void {
    void documents
      .obtain(
        { kind: 'founders' },
        (signed) => this.#adopt(signed),
        () => true,
      )
      .then((cluster) => {
        if (!cluster || !this.#signed) return;
        this.#log.info('list of founders received from a peer', { founders: cluster.founders.length });
        this.#table.put(RECORD, this.#signed).catch((error: unknown) => {
          this.#log.warn('list of founders could not be stored', { reason: String(error) });
        });
        for (const listener of this.#listeners) listener(cluster);
      });
  }

  #adopt(signed: Uint8Array): ClusterGenesis | undefined {
    const { trust } = this.#options;
    if (!trust) return undefined;
    const founders: readonly Founder[] = verifyFounders(signed, trust.operatorKey, trust.genesis);
    this.#signed = signed;
    this.#cluster = { genesis: trust.genesis, operatorKey: trust.operatorKey, founders };
    return this.#cluster;
  }
}
