import type { Decision } from '../../protocol/decision/decision.ts';
import { encodeOperation } from '../../protocol/decision/roster.ts';
import type { PopId } from '../../protocol/ids.ts';
import type { Founder } from '../../protocol/membership/founders.ts';
import type { Profile } from '../../protocol/membership/profile.ts';
import type { Database } from '../../protocol/ports/database.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Metrics } from '../../protocol/ports/metrics.ts';
import type { Config } from '../config/config.ts';
import { ActiveCharter } from './charter.ts';
import type { DocumentExchange } from './document-exchange.ts';
import { Founders } from './founders.ts';
import type { Identity } from './identity.ts';
import { Revocations } from './revocations.ts';

/** An operation that proposes an operator document. It replaces earlier ones with the same purpose. */
export interface OperatorOperation {
  readonly purpose: 'charter' | 'ban' | 'renewal';
  readonly operation: Uint8Array;
}

/** The other PoPs, as the network knows them. */
export interface CharterReaders {
  known(): readonly PopId[];
  isLinked(pop: PopId): boolean;
  profileOf(pop: PopId): Profile | undefined;
  reach(pop: PopId): Promise<void>;
}

/** A charter that this PoP does not propose yet, because it adds features that some PoPs may not read. */
export interface WithheldCharter {
  readonly version: number;
  readonly features: readonly string[];
  /** PoPs whose release cannot read one of the features. */
  readonly lacking: readonly PopId[];
  /** Members that have not been connected since this PoP started. */
  readonly unknown: readonly PopId[];
}

/** The parts of a decision that concern operator documents. */
type DecidedDocuments = Pick<Decision, 'charter' | 'banned' | 'certificate' | 'roster'>;

/**
 * Keeps the operator documents up to date: charter, founders and revocations. Also proposes this PoP's certificate if
 * it is newer than the one in the roster.
 */
export class ClusterDocuments {
  readonly charters: ActiveCharter;
  readonly founders: Founders;
  readonly revocations: Revocations;
  readonly #own: Founder;
  readonly #log: Log;
  #readers: CharterReaders | undefined;
  #decision: DecidedDocuments | undefined;
  #propose: (operation: OperatorOperation) => void = () => undefined;

  private constructor(
    own: Founder,
    charters: ActiveCharter,
    founders: Founders,
    revocations: Revocations,
    log: Log,
  ) {
    this.#log = log;
    this.#own = own;
    this.charters = charters;
    this.founders = founders;
    this.revocations = revocations;
  }

  /** Loads the documents from `identity` and from the database. */
  static async open(
    config: Pick<Config, 'cluster'>,
    { membership: trust, cluster, charter, own }: Identity,
    deps: { readonly database: Database; readonly log: Log; readonly metrics: Metrics },
  ): Promise<ClusterDocuments> {
    const founders = await Founders.open({ cluster, signed: trust?.founders?.signed, trust }, deps);
    const charters = await ActiveCharter.open(
      {
        own: trust?.charter ?? charter,
        trust,
        file: config.cluster.charter,
        agreeing: founders.cluster() !== undefined,
      },
      deps,
    );
    founders.watch(() => charters.agree());
    return new ClusterDocuments(
      own,
      charters,
      founders,
      new Revocations({ trust, paths: config.cluster }, deps),
      deps.log,
    );
  }

  /** Starts exchanging documents with peers. See `Revocations.connect` for `revoke`. A standalone PoP has no `readers`. */
  connect(documents: DocumentExchange, revoke: (signed: Uint8Array) => void, readers?: CharterReaders): void {
    this.#readers = readers;
    this.revocations.connect(documents, revoke);
    this.charters.connect(documents);
    this.founders.connect(documents);
  }

  /** Sets the function that submits operations to agreement. */
  proposeTo(propose: (operation: OperatorOperation) => void): void {
    this.#propose = propose;
  }

  /** Applies a decision, and proposes documents that are newer on this PoP. Call this after every decision. */
  decided(decision: DecidedDocuments): void {
    this.#decision = decision;
    this.founders.agreed();
    this.charters.decided(decision.charter);
    this.revocations.decided(decision.banned);
    this.#offer();
  }

  /** Reloads the charter and revocation files on SIGHUP. */
  async reread(): Promise<void> {
    await Promise.all([this.charters.reread(), this.revocations.reread()]);
    const withheld = this.withheldCharter();
    if (withheld)
      this.#log.warn('the newer charter waits until all PoPs can read its features', { ...withheld });
    this.#offer();
  }

  /**
   * Returns the charter that waits for upgrades. Only the proposal waits, so the rules of agreement are the same in all
   * releases.
   */
  withheldCharter(): WithheldCharter | undefined {
    const undecided = this.charters.undecided();
    const decision = this.#decision;
    const readers = this.#readers;
    if (!undecided?.features.length || !decision || !readers) return undefined;
    const revoked = new Set(this.revocations.revoked.map(({ pop }) => pop));
    const others = [
      ...new Set([...decision.roster, ...readers.known().filter((pop) => readers.isLinked(pop))]),
    ].filter((pop) => pop !== this.#own.certificate.pop && !revoked.has(pop));
    const lacking = others.filter((pop) => {
      const profile = readers.profileOf(pop);
      return profile && undecided.features.some((name) => !profile.features.includes(name));
    });
    // A founder that has not started yet must not keep a new cluster from deciding its first charter.
    const unknown = decision.charter.version === 0 ? [] : others.filter((pop) => !readers.profileOf(pop));
    return lacking.length + unknown.length > 0 ? { ...undecided, lacking, unknown } : undefined;
  }

  #offer(): void {
    // There is nothing to compare with before the first decision, which arrives within an epoch.
    if (!this.#decision) return;
    const withheld = this.withheldCharter();
    // In a large cluster, most members are not connected to this PoP.
    for (const pop of withheld?.unknown ?? []) this.#readers?.reach(pop).catch(() => undefined);
    const charter = withheld ? undefined : this.charters.operationFor(this.#decision.charter);
    if (charter) this.#propose({ purpose: 'charter', operation: charter });
    const ban = this.revocations.operationFor(this.#decision.banned, this.#decision.roster.length);
    if (ban) this.#propose({ purpose: 'ban', operation: ban });
    const renewal = this.#renewal(this.#decision.certificate);
    if (renewal) this.#propose({ purpose: 'renewal', operation: renewal });
  }

  /** Returns the operation for a renewed certificate. Without it, membership would end when the old one expires. */
  #renewal(member: DecidedDocuments['certificate']): Uint8Array | undefined {
    const { certificate, signed } = this.#own;
    if (!member || certificate.notBefore < member.notBefore) return undefined;
    if (certificate.notBefore === member.notBefore && certificate.expiry <= member.expiry) return undefined;
    return encodeOperation({ kind: 'join', certificate: signed });
  }
}
