import { isDeepStrictEqual } from 'node:util';
import { objectionTo } from '../../protocol/admin/operator/authority.ts';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import {
  CHARTER_BYTES,
  openCharter,
  type SignedCharter,
  termsOf,
} from '../../protocol/cluster/charter/document.ts';
import type { WantedDocument } from '../../protocol/cluster/charter/messages.ts';
import type { Standing } from '../../protocol/cluster/charter/standing.ts';
import { type CharterTerms, NO_CHARTER } from '../../protocol/cluster/charter/terms.ts';
import type { TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import type { Profile } from '../../protocol/cluster/membership/profile.ts';
import { encodeOperation } from '../../protocol/consensus/decision/roster.ts';
import { coded, codeOf, PresageError } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Database, Table, TableSpec } from '../../protocol/core/ports/database.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { DocumentExchange } from './document-exchange.ts';
import { loadCharter } from './files.ts';
import type { Gated } from './upgrade-gate.ts';

/** Table with the charter in effect, the founders received from a peer, and the lists of members. */
export const OPERATOR_DOCUMENTS: TableSpec<Uint8Array> = {
  name: 'operatorDocuments',
  encode: (encoded) => encoded,
  decode: (bytes) => {
    if (bytes.length > CHARTER_BYTES) throw new PresageError('STORE_CORRUPT', 'a document is too large');
    return new Uint8Array(bytes);
  },
};
const RECORD = 'charter';

/** Orders charters. Between two with one version, the hash chooses until the cluster has decided. */
const outranks = (a: Standing['charter'], b: Standing['charter']): boolean =>
  a.version > b.version || (a.version === b.version && a.hash > b.hash);

export interface ActiveCharterOptions {
  /** The charter from `cluster.charter`, or the unsigned one of a standalone PoP. */
  readonly own: Charter | SignedCharter;
  /** Undefined for a standalone PoP. */
  readonly trust: TrustAnchor | undefined;
  /** Path of `cluster.charter`, which `reread` reloads. */
  readonly file: string | undefined;
  /** Whether a charter key has been revoked. */
  readonly isRevoked: (key: PopId) => boolean;
}

export interface ActiveCharterDeps extends Pick<World, 'log' | 'metrics'> {
  readonly clock: Pick<Clock, 'now'>;
  readonly database: Database;
}

/**
 * Tracks the active charter. Signature and version order charters, so a newer one takes effect without a decision,
 * whether it comes from the file or from a peer. Only one that adds a feature waits, for `UpgradeGate`.
 *
 * The cluster also decides on the terms of each charter. That sets the epoch and the committees of consensus, chooses
 * between two charters with one version, and reaches PoPs of releases that take a charter in no other way.
 */
export class ActiveCharter implements Gated {
  readonly #options: ActiveCharterOptions;
  readonly #deps: ActiveCharterDeps;
  readonly #table: Table<Uint8Array>;
  readonly #listeners = new Set<(charter: Charter, terms: CharterTerms) => void>();
  /** The active charter, with the epoch and horizon of `#timing`. */
  #charter: Charter;
  /** Undefined for a standalone PoP. */
  #active: SignedCharter | undefined;
  /** The active charter, unless it has waited for `release()` since the start. Only then do peers get it. */
  #shared: SignedCharter | undefined;
  /** A charter that adds features, and waits for `release()`. It is also the active one if this PoP has no other. */
  #candidate: SignedCharter | undefined;
  /** The charter that lost against another one with its version. The cluster may still decide for it. */
  #displaced: SignedCharter | undefined;
  /** The terms that were decided last. */
  #decided: CharterTerms = NO_CHARTER;
  #documents: DocumentExchange | undefined;
  /** Epoch and horizon at startup. They stay fixed, because models and demand windows depend on them. */
  #timing: Pick<Charter, 'epochMs' | 'horizonMs'> | undefined;
  #fetching = false;
  /** The newest charter that a peer has sent and this release cannot read. */
  #unreadable: { readonly version: number; readonly reason: string } | undefined;
  /** The last charter that was not admitted. */
  #refused: { readonly version: number; readonly reason: string } | undefined;
  /** Hash of the last charter that operator.key has delivered, whoever has signed it. */
  #endorsed: string | undefined;
  #stored = Promise.resolve();
  #onCandidate: () => void = () => undefined;
  #onStanding: () => void = () => undefined;

  private constructor(options: ActiveCharterOptions, table: Table<Uint8Array>, deps: ActiveCharterDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#table = table;
    this.#active = 'charter' in options.own ? options.own : undefined;
    this.#charter = 'charter' in options.own ? options.own.charter : options.own;
    if (this.#active?.features.length) this.#candidate = this.#active;
  }

  /** Restores the charter that was last in effect. Skips it if it is damaged or belongs to another cluster. */
  static async open(options: ActiveCharterOptions, deps: ActiveCharterDeps): Promise<ActiveCharter> {
    const table = deps.database.table(OPERATOR_DOCUMENTS);
    const charters = new ActiveCharter(options, table, deps);
    const stored = options.trust && (await table.get(RECORD));
    if (stored && options.trust) {
      try {
        const signed = openCharter(stored, options.trust.operatorKey, options.trust.genesis);
        const filed = charters.#active;
        const own = filed?.terms;
        if (own?.version === signed.terms.version && own.hash !== signed.terms.hash)
          charters.#reportConflict(own);
        const isNewest =
          !filed || signed.terms.version >= filed.terms.version || !charters.#admits(filed, signed);
        const addsFeature = charters.#active?.features.some((name) => !signed.features.includes(name));
        if (isNewest || !addsFeature) charters.#candidate = undefined;
        if (isNewest || charters.#candidate) charters.#put(signed);
      } catch (error) {
        deps.log.warn('stored charter is damaged or belongs to another cluster', { code: codeOf(error) });
      }
    }
    if (charters.#candidate !== charters.#active) charters.#shared = charters.#active;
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

  /** Returns the active charter as it was signed. Undefined for a standalone PoP. */
  signed(): SignedCharter | undefined {
    return this.#active;
  }

  /** Whether the active charter changes the epoch or horizon, which needs a restart. */
  get needsRestart(): boolean {
    const { epochMs, horizonMs } = this.#active?.charter ?? this.#charter;
    return epochMs !== this.#charter.epochMs || horizonMs !== this.#charter.horizonMs;
  }

  /** Returns the decided version while its document is being fetched. */
  missingVersion(): number | undefined {
    return this.#fetching && this.#lacksDecided() ? this.#decided.version : undefined;
  }

  /** Returns why this release cannot read a newer charter that a peer has sent. */
  unreadable(): string | undefined {
    const newest = this.#unreadable;
    return newest && newest.version > this.terms().version ? newest.reason : undefined;
  }

  /** Returns why a newer charter was not admitted. */
  refusal(): string | undefined {
    return (
      this.#refused && `version ${this.#refused.version} of the charter was refused: ${this.#refused.reason}`
    );
  }

  /** The highest version that this PoP knows of, in effect or not. */
  get highestVersion(): number {
    return Math.max(this.standing().charterSeen, this.#candidate?.terms.version ?? 0, this.#decided.version);
  }

  /** Resolves when the last write of the active charter has ended. */
  get stored(): Promise<void> {
    return this.#stored;
  }

  /** Returns why the signer of a charter or a draft may not make that change. */
  objectionTo(next: Parameters<typeof objectionTo>[0], active = this.#charter): PresageError | undefined {
    return objectionTo(next, active, { now: this.#deps.clock.now(), isRevoked: this.#options.isRevoked });
  }

  /** Returns the features of the cluster's charter, which every PoP must be able to read. */
  featuresInUse(): readonly string[] {
    return this.#shared?.features ?? [];
  }

  /** Returns the charter that waits for `release()`, with the features that it adds. */
  candidate(): { readonly version: number; readonly features: readonly string[] } | undefined {
    const candidate = this.#candidate;
    return candidate && { version: candidate.terms.version, features: this.#addedBy(candidate) };
  }

  get isWaiting(): boolean {
    return this.#candidate !== undefined;
  }

  isReadableBy({ features }: Profile): boolean {
    return this.candidate()?.features.every((name) => features.includes(name)) ?? true;
  }

  onCandidate(review: () => void): void {
    this.#onCandidate = review;
  }

  release(): void {
    if (this.#candidate && this.#admits(this.#candidate)) this.#activate(this.#candidate);
    else this.#candidate = undefined;
  }

  standing(): Pick<Standing, 'charter' | 'charterSeen'> {
    const { version, hash } = this.terms();
    return { charter: { version, hash }, charterSeen: Math.max(version, this.#unreadable?.version ?? 0) };
  }

  /** Sets the function that is called when there is something to tell the other PoPs. */
  onStanding(spread: () => void): void {
    this.#onStanding = spread;
  }

  /** Returns the signed charter of the cluster, if a peer with that standing would take it. */
  newerThan({ charter, charterSeen }: Pick<Standing, 'charter' | 'charterSeen'>): Uint8Array | undefined {
    const shared = this.#shared;
    const isUnread =
      charterSeen > charter.version && shared !== undefined && shared.terms.version <= charterSeen;
    return shared && !isUnread && outranks(shared.terms, charter) ? shared.encoded : undefined;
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

  /** Returns the operation that proposes the charter in effect, if it is newer than the decided one. */
  operationFor(decided: CharterTerms): Uint8Array | undefined {
    const shared = this.#shared;
    if (shared === undefined || shared.terms.version <= decided.version) return undefined;
    return encodeOperation({ kind: 'charter', terms: shared.signedTerms });
  }

  /** Activates the decided charter unless a newer one is in effect, fetching it if necessary. Call this after every decision. */
  decided(terms: CharterTerms): void {
    if (terms.version === 0 || this.#options.trust === undefined) return;
    if (terms.hash === this.#decided.hash && terms.version === this.#decided.version) return;
    this.#decided = terms;
    if (this.#candidate?.terms.hash === terms.hash) this.release();
    else if (this.#active?.terms.hash === terms.hash) this.#store(this.#active);
    else if (this.#displaced?.terms.hash === terms.hash && this.#lacksDecided())
      this.#activate(this.#displaced);
    else {
      if ((this.#candidate ?? this.#active)?.terms.version === terms.version) this.#reportConflict(terms);
      this.#fetch();
    }
  }

  /** Activates a charter that is in effect on a peer, if it is newer. Throws `CHARTER_INVALID`. */
  receive(encoded: Uint8Array): void {
    const signed = this.#open(encoded);
    const active = this.terms();
    if (!signed || !outranks(signed.terms, active) || !this.#admits(signed)) return;
    if (signed.terms.version === active.version) {
      if (active.hash === this.#decided.hash) return;
      this.#reportConflict(active);
      this.#displaced = this.#active;
    }
    this.#activate(signed);
  }

  /** Reloads `cluster.charter` on SIGHUP. */
  async reread(): Promise<void> {
    const { file, trust } = this.#options;
    if (file === undefined || trust === undefined) return;
    try {
      this.consider(await loadCharter(file, trust));
    } catch (error) {
      this.#deps.log.error('cluster.charter cannot be read; keeping the active charter', { error });
    }
  }

  /**
   * Takes a verified charter from a file or a command. A newer one takes effect immediately, unless it adds a feature.
   * `isEndorsed` says that the command has operator.key.
   */
  consider(signed: SignedCharter, isEndorsed = false): void {
    const { version, hash } = signed.terms;
    if (isEndorsed) this.#endorsed = hash;
    const active = this.terms();
    if (version < active.version || hash === active.hash) {
      if (this.#shared) this.#candidate = undefined;
    } else if (version === active.version) this.#reportConflict(signed.terms);
    else if (!this.#admits(signed)) return;
    else if (this.#addedBy(signed).length === 0) {
      this.#candidate = undefined;
      this.#activate(signed);
    } else {
      this.#candidate = signed;
      this.#onCandidate();
    }
  }

  /** Activates the unsigned charter of a standalone PoP. Returns whether it differs from the previous one. */
  replace(charter: Charter): boolean {
    if (isDeepStrictEqual(charter, this.#charter)) return false;
    this.#charter = charter;
    this.#notify();
    return true;
  }

  /** The one way in: a charter passes this before it replaces `active`, from a file, a command, a peer or a decision. */
  #admits(signed: SignedCharter, active = this.#active): boolean {
    const { version, hash } = signed.terms;
    if (hash === active?.terms.hash || hash === this.#endorsed) return true;
    const reason = this.objectionTo(signed, active?.charter)?.message;
    if (reason === undefined || this.#documents?.isWitnessed(hash)) return true;
    if (this.#refused?.version !== version) this.#deps.log.warn('a charter was refused', { version, reason });
    this.#refused = { version, reason };
    return false;
  }

  /** Reports two different charters with the same version. */
  #reportConflict({ version }: CharterTerms): void {
    const message = 'cluster.charter conflicts with another charter: raise the version and sign it again';
    this.#deps.log.error(message, { version });
  }

  #offer(wanted: WantedDocument): Uint8Array | undefined {
    if (wanted.kind !== 'charter') return undefined;
    return [this.#active, this.#candidate, this.#displaced].find(
      (signed) => signed?.terms.hash === wanted.hash,
    )?.encoded;
  }

  #addedBy({ features }: SignedCharter): string[] {
    const inUse = this.featuresInUse();
    return features.filter((name) => !inUse.includes(name));
  }

  /** Verifies a charter from a peer. Returns undefined if this release cannot read it. Throws `CHARTER_INVALID`. */
  #open(encoded: Uint8Array): SignedCharter | undefined {
    const { trust } = this.#options;
    if (!trust) return undefined;
    try {
      return openCharter(encoded, trust.operatorKey, trust.genesis);
    } catch (error) {
      if (codeOf(error) !== 'CHARTER_TOO_NEW') throw error;
      const { version } = termsOf(encoded, trust.operatorKey, trust.genesis);
      if (version > (this.#unreadable?.version ?? 0))
        this.#unreadable = { version, reason: coded(error).message };
      return undefined;
    }
  }

  #lacksDecided(): boolean {
    const { version, hash } = this.#decided;
    const active = this.terms();
    return version > 0 && active.hash !== hash && active.version <= version;
  }

  #fetch(): void {
    const documents = this.#documents;
    if (!documents || this.#fetching || !this.#lacksDecided()) return;
    const { log } = this.#deps;
    const { hash, version } = this.#decided;
    this.#fetching = true;
    const accept = (encoded: Uint8Array): SignedCharter | undefined => {
      const signed = this.#open(encoded);
      if (!signed || signed.terms.hash === hash) return signed;
      throw new PresageError('CHARTER_INVALID', 'the peer sent a different charter than requested');
    };
    log.info('fetching the decided charter from peers', { version });
    void documents
      .obtain({ kind: 'charter', hash }, accept, () => this.#lacksDecided() && this.#decided.hash === hash)
      .then((signed) => {
        this.#fetching = false;
        // Fetch again only for a new decision. A closed exchange returns immediately, so retries would never end.
        if (this.#decided.hash !== hash) this.#fetch();
        else if (signed && this.#lacksDecided() && this.#admits(signed)) this.#activate(signed);
      });
  }

  /** Activates and stores a charter, and notifies the listeners. */
  #activate(signed: SignedCharter): void {
    const isNew = signed !== this.#active;
    if (this.#candidate && this.#candidate.terms.version <= signed.terms.version) this.#candidate = undefined;
    this.#put(signed);
    this.#shared = signed;
    this.#store(signed);
    if (isNew) {
      this.#refused = undefined;
      this.#report();
      this.#notify();
    }
    this.#onStanding();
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
    this.#stored = this.#stored
      .then(() => this.#table.batch([{ type: 'put', key: RECORD, value: signed.encoded }], { sync: true }))
      .catch((error: unknown) => {
        this.#deps.log.warn('charter could not be stored', { reason: String(error) });
      });
  }
}
