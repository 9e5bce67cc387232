import { isDeepStrictEqual } from 'node:util';
import type { Charter } from '../../protocol/charter/charter.ts';
import { CHARTER_BYTES, openCharter, type SignedCharter } from '../../protocol/charter/document.ts';
import type { WantedDocument } from '../../protocol/charter/messages.ts';
import { type CharterTerms, NO_CHARTER } from '../../protocol/charter/terms.ts';
import { encodeOperation } from '../../protocol/decision/roster.ts';
import { coded, codeOf, PresageError } from '../../protocol/errors.ts';
import type { Genesis } from '../../protocol/membership/genesis.ts';
import type { Database, Table, TableSpec } from '../../protocol/ports/database.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Metrics } from '../../protocol/ports/metrics.ts';
import type { DocumentExchange } from './document-exchange.ts';
import { loadCharter } from './files.ts';

/** Table with the decided charter and the founders received from a peer, under the keys `charter` and `founders`. */
export const OPERATOR_DOCUMENTS: TableSpec<Uint8Array> = {
  name: 'operatorDocuments',
  encode: (encoded) => encoded,
  decode: (bytes) => {
    if (bytes.length > CHARTER_BYTES) throw new PresageError('STORE_CORRUPT', 'a document is too large');
    return new Uint8Array(bytes);
  },
};
const RECORD = 'charter';

export interface ActiveCharterOptions {
  /** The charter from `cluster.charter`, or the unsigned one of a standalone PoP. */
  readonly own: Charter | SignedCharter;
  /** Undefined for a standalone PoP. */
  readonly trust: { readonly operatorKey: Uint8Array; readonly genesis: Genesis } | undefined;
  /** Path of `cluster.charter`, which `reread` reloads. */
  readonly file: string | undefined;
  /** Whether the founders are known, so that charters are decided. */
  readonly agreeing: boolean;
}

export interface ActiveCharterDeps {
  readonly database: Database;
  readonly log: Log;
  readonly metrics: Metrics;
}

/**
 * Tracks the active charter. A PoP with a newer charter file proposes it. After the decision, the other PoPs fetch the
 * document from their peers and verify it against the decided hash.
 *
 * Without founders there is no agreement, so a newer file takes effect immediately. At startup, the newer of the
 * charters in the file and in the database is active, unless the file adds a feature: that waits for the decision.
 */
export class ActiveCharter {
  readonly #options: ActiveCharterOptions;
  readonly #deps: ActiveCharterDeps;
  readonly #table: Table<Uint8Array>;
  readonly #listeners = new Set<(charter: Charter, terms: CharterTerms) => void>();
  /** The active charter, with the epoch and horizon of `#timing`. */
  #charter: Charter;
  /** Undefined for a standalone PoP. */
  #active: SignedCharter | undefined;
  /** A newer charter from this PoP's file, not decided yet. */
  #candidate: SignedCharter | undefined;
  /** The terms that were decided last. */
  #decided: CharterTerms = NO_CHARTER;
  #documents: DocumentExchange | undefined;
  /** Epoch and horizon at startup. They stay fixed, because models and demand windows depend on them. */
  #timing: Pick<Charter, 'epochMs' | 'horizonMs'> | undefined;
  #fetching = false;
  #agreeing: boolean;
  /** Why this release cannot read the decided charter. */
  #unreadable: string | undefined;

  private constructor(options: ActiveCharterOptions, table: Table<Uint8Array>, deps: ActiveCharterDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#table = table;
    this.#agreeing = options.agreeing;
    this.#active = 'charter' in options.own ? options.own : undefined;
    this.#charter = 'charter' in options.own ? options.own.charter : options.own;
  }

  /** Restores the last decided charter. Skips it if it is damaged or belongs to another cluster. */
  static async open(options: ActiveCharterOptions, deps: ActiveCharterDeps): Promise<ActiveCharter> {
    const table = deps.database.table(OPERATOR_DOCUMENTS);
    const charters = new ActiveCharter(options, table, deps);
    const stored = options.trust && (await table.get(RECORD));
    if (stored && options.trust) {
      try {
        const signed = openCharter(stored, options.trust.operatorKey, options.trust.genesis);
        const own = charters.#active?.terms;
        if (own?.version === signed.terms.version && own.hash !== signed.terms.hash)
          charters.#reportConflict(own);
        const isNewest = signed.terms.version >= (own?.version ?? 0);
        const addsFeature = charters.#active?.features.some((name) => !signed.features.includes(name));
        if (!isNewest && addsFeature && options.agreeing) charters.#candidate = charters.#active;
        if (isNewest || charters.#candidate) charters.#put(signed);
      } catch (error) {
        deps.log.warn('stored charter is damaged or belongs to another cluster', { code: codeOf(error) });
      }
    }
    const { epochMs, horizonMs } = charters.#charter;
    charters.#timing = { epochMs, horizonMs };
    charters.#report();
    return charters;
  }

  /**
   * Returns the active charter. A changed epoch or horizon appears only after a restart. Do not cache the result: call
   * again, or use `watch`.
   */
  current(): Charter {
    return this.#charter;
  }

  /** Returns the terms of the active charter. For a standalone PoP, these are `NO_CHARTER` with its epoch. */
  terms(): CharterTerms {
    return this.#active?.terms ?? { ...NO_CHARTER, epochMs: this.#charter.epochMs };
  }

  /** Whether the active charter changes the epoch or horizon, which needs a restart. */
  get needsRestart(): boolean {
    const { epochMs, horizonMs } = this.#active?.charter ?? this.#charter;
    return epochMs !== this.#charter.epochMs || horizonMs !== this.#charter.horizonMs;
  }

  /** Returns the decided version while its document is being fetched. */
  missingVersion(): number | undefined {
    return this.#fetching ? this.#decided.version : undefined;
  }

  /** Returns why this release cannot read the decided charter, if a peer has sent it. */
  unreadable(): string | undefined {
    return this.#fetching ? this.#unreadable : undefined;
  }

  /** Returns the features of the decided charter, which every PoP must be able to read. */
  decidedFeatures(): readonly string[] {
    return this.#active?.terms.hash === this.#decided.hash ? this.#active.features : [];
  }

  /** Returns this PoP's newest charter if it is undecided, with the features that it adds to the decided one. */
  undecided(): { readonly version: number; readonly features: readonly string[] } | undefined {
    const newest = this.#candidate ?? this.#active;
    if (newest === undefined || newest.terms.version <= this.#decided.version) return undefined;
    const inUse = this.decidedFeatures();
    return {
      version: newest.terms.version,
      features: newest.features.filter((name) => !inUse.includes(name)),
    };
  }

  /** Calls `listener` whenever a charter takes effect. Returns a function that removes the listener. */
  watch(listener: (charter: Charter, terms: CharterTerms) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Starts serving charters to peers, and fetches the decided one if it is missing. */
  connect(documents: DocumentExchange): void {
    this.#documents = documents;
    documents.offer((wanted) => this.#offer(wanted));
    this.#fetch();
  }

  /** Makes newer charter files wait for a decision from now on. */
  agree(): void {
    this.#agreeing = true;
  }

  /** Returns the operation that proposes this PoP's newest charter, if it is newer than the decided one. */
  operationFor(decided: CharterTerms): Uint8Array | undefined {
    const newest = this.#candidate ?? this.#active;
    if (newest === undefined || newest.terms.version <= decided.version) return undefined;
    return encodeOperation({ kind: 'charter', terms: newest.signedTerms });
  }

  /** Activates the decided charter, fetching it first if necessary. Call this after every decision. */
  decided(terms: CharterTerms): void {
    this.#agreeing = true;
    if (terms.version === 0 || this.#options.trust === undefined) return;
    if (terms.hash === this.#decided.hash && terms.version === this.#decided.version) return;
    this.#decided = terms;
    const candidate = this.#candidate;
    if (candidate && candidate.terms.version <= terms.version) this.#candidate = undefined;
    if (candidate?.terms.hash === terms.hash) this.#activate(candidate);
    else if (this.#active?.terms.hash === terms.hash) this.#store(this.#active);
    else {
      if (candidate?.terms.version === terms.version) this.#reportConflict(terms);
      this.#fetch();
    }
  }

  /** Reloads `cluster.charter` on SIGHUP. A newer version is proposed or, without agreement, activated. */
  async reread(): Promise<void> {
    const { file, trust } = this.#options;
    if (file === undefined || trust === undefined) return;
    try {
      this.consider(await loadCharter(file, trust));
    } catch (error) {
      this.#deps.log.error('cluster.charter cannot be read; keeping the active charter', { error });
    }
  }

  /** Takes a verified charter as this PoP's own. */
  consider(signed: SignedCharter): void {
    const { version, hash } = signed.terms;
    const active = this.terms();
    if (version < active.version || hash === active.hash) this.#candidate = undefined;
    else if (version === active.version || version <= this.#decided.version)
      this.#reportConflict(signed.terms);
    else if (this.#agreeing) {
      this.#candidate = signed;
      this.#deps.log.info('newer charter loaded; it takes effect once the cluster has decided it', {
        version,
      });
    } else this.#activate(signed);
  }

  /** Activates the unsigned charter of a standalone PoP. Returns whether it differs from the previous one. */
  replace(charter: Charter): boolean {
    if (isDeepStrictEqual(charter, this.#charter)) return false;
    this.#charter = charter;
    this.#notify();
    return true;
  }

  /** Reports two different charters with the same version. The active one stays. */
  #reportConflict({ version }: CharterTerms): void {
    const message = 'cluster.charter conflicts with another charter: raise the version and sign it again';
    this.#deps.log.error(message, { version });
  }

  #offer(wanted: WantedDocument): Uint8Array | undefined {
    if (wanted.kind !== 'charter') return undefined;
    return [this.#active, this.#candidate].find((signed) => signed?.terms.hash === wanted.hash)?.encoded;
  }

  #fetch(): void {
    const documents = this.#documents;
    const { trust } = this.#options;
    if (!documents || !trust || this.#fetching) return;
    const needed = () => {
      const { version, hash } = this.#decided;
      const active = this.#active?.terms;
      return version > 0 && active?.hash !== hash && (active === undefined || active.version <= version);
    };
    if (!needed()) return;
    const { log } = this.#deps;
    const { hash, version } = this.#decided;
    this.#fetching = true;
    this.#unreadable = undefined;
    const accept = (encoded: Uint8Array): SignedCharter => {
      try {
        const signed = openCharter(encoded, trust.operatorKey, trust.genesis);
        if (signed.terms.hash === hash) return signed;
      } catch (error) {
        if (codeOf(error) === 'CHARTER_TOO_NEW') this.#unreadable = coded(error).message;
        throw error;
      }
      throw new PresageError('CHARTER_INVALID', 'the peer sent a different charter than requested');
    };
    log.info('fetching the decided charter from peers', { version });
    void documents
      .obtain({ kind: 'charter', hash }, accept, () => needed() && this.#decided.hash === hash)
      .then((signed) => {
        this.#fetching = false;
        // Fetch again only for a new decision. A closed exchange returns immediately, so retries would never end.
        if (this.#decided.hash !== hash) this.#fetch();
        else if (signed) this.#activate(signed);
      });
  }

  /** Activates and stores a charter, and notifies the listeners. */
  #activate(signed: SignedCharter): void {
    this.#put(signed);
    this.#store(signed);
    this.#report();
    this.#notify();
  }

  #notify(): void {
    for (const listener of this.#listeners) {
      try {
        listener(this.#charter, this.terms());
      } catch (error) {
        this.#deps.log.error('charter listener failed', { error });
      }
    }
  }

  #put(signed: SignedCharter): void {
    this.#active = signed;
    this.#charter = { ...signed.charter, ...this.#timing };
  }

  #report(): void {
    const { version, hash } = this.terms();
    this.#deps.metrics.gauge('charter_version', version);
    if (version > 0) this.#deps.log.info('charter activated', { version, hash: hash.slice(0, 16) });
  }

  #store(signed: SignedCharter): void {
    this.#table.put(RECORD, signed.encoded).catch((error: unknown) => {
      this.#deps.log.warn('charter could not be stored', { reason: String(error) });
    });
  }
}
