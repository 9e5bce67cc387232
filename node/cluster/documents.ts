import type { Enclosures, Standing } from '../../protocol/charter/standing.ts';
import type { Decision } from '../../protocol/decision/decision.ts';
import { encodeOperation } from '../../protocol/decision/roster.ts';
import { PresageError } from '../../protocol/errors.ts';
import type { PopId } from '../../protocol/ids.ts';
import { type Certificate, renews } from '../../protocol/membership/certificate.ts';
import type { Database } from '../../protocol/ports/database.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Metrics } from '../../protocol/ports/metrics.ts';
import type { Config } from '../config/config.ts';
import { ActiveCharter } from './charter.ts';
import { CharterGate, type CharterReaders, type WithheldCharter } from './charter-gate.ts';
import type { DocumentExchange } from './document-exchange.ts';
import type { DocumentHolder } from './document-spreader.ts';
import { Founders } from './founders.ts';
import type { Identity } from './identity.ts';
import { OwnCertificate } from './own-certificate.ts';
import { Revocations } from './revocations.ts';

/** An operation that proposes an operator document. It replaces earlier ones with the same purpose. */
export interface OperatorOperation {
  readonly purpose: 'charter' | 'ban' | 'renewal';
  readonly operation: Uint8Array;
}

/** The parts of a decision that concern operator documents. */
type DecidedDocuments = Pick<Decision, 'charter' | 'banned' | 'certificate' | 'roster'>;

/**
 * Keeps the operator documents up to date: charter, founders and revocations. Also proposes this PoP's certificate if
 * it is newer than the one in the roster.
 */
export class ClusterDocuments implements DocumentHolder {
  readonly charters: ActiveCharter;
  readonly founders: Founders;
  readonly revocations: Revocations;
  readonly certificate: OwnCertificate;
  readonly #log: Log;
  #documents: DocumentExchange | undefined;
  #gate: CharterGate | undefined;
  #decision: DecidedDocuments | undefined;
  #propose: (operation: OperatorOperation) => void = () => undefined;

  private constructor(
    certificate: OwnCertificate,
    charters: ActiveCharter,
    founders: Founders,
    revocations: Revocations,
    log: Log,
  ) {
    this.#log = log;
    this.certificate = certificate;
    certificate.watch(() => this.#offer());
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
      },
      deps,
    );
    return new ClusterDocuments(
      new OwnCertificate(own, trust),
      charters,
      founders,
      new Revocations({ trust, paths: config.cluster }, deps),
      deps.log,
    );
  }

  /** Starts exchanging documents with peers. See `Revocations.connect` for `revoke`. A standalone PoP has no `readers`. */
  connect(documents: DocumentExchange, revoke: (signed: Uint8Array) => void, readers?: CharterReaders): void {
    this.#documents = documents;
    this.charters.onStanding(() => {
      documents.spread();
      this.#offer();
    });
    this.revocations.connect(documents, revoke);
    this.charters.connect(documents);
    this.founders.connect(documents);
    this.#gate = readers && new CharterGate(this.charters, readers, documents, this.#log);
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
    this.#gate?.decided(decision.roster);
    this.#offer();
  }

  /** Returns the members of the last decision. */
  roster(): readonly PopId[] {
    return this.#decision?.roster ?? [];
  }

  /** Returns the members with which the agreement has started. */
  firstMembers(): Certificate[] {
    return this.founders.cluster()?.founders.map(({ certificate }) => certificate) ?? [];
  }

  /** Reloads the charter and revocation files on SIGHUP. */
  async reread(): Promise<void> {
    await Promise.all([this.charters.reread(), this.revocations.reread()]);
    this.#offer();
  }

  /** Returns the charter that waits for upgrades. */
  withheldCharter(): WithheldCharter | undefined {
    return this.#gate?.withheld();
  }

  standing(): Standing {
    return this.charters.standing();
  }

  /** See `DocumentExchange.standingOf`. */
  standingOf(peer: PopId): Standing | undefined {
    return this.#documents?.standingOf(peer);
  }

  /** See `DocumentExchange.compare`. */
  async compare(peer: PopId): Promise<Standing> {
    if (!this.#documents) throw new PresageError('PEER_UNKNOWN');
    return this.#documents.compare(peer);
  }

  newerThan(standing: Standing): Enclosures {
    return { charter: this.charters.newerThan(standing) };
  }

  take({ charter }: Enclosures): void {
    if (charter) this.charters.receive(charter);
  }

  #offer(): void {
    // There is nothing to compare with before the first decision, which arrives within an epoch.
    if (!this.#decision) return;
    const charter = this.charters.operationFor(this.#decision.charter);
    if (charter) this.#propose({ purpose: 'charter', operation: charter });
    const ban = this.revocations.operationFor(this.#decision.banned, this.#decision.roster.length);
    if (ban) this.#propose({ purpose: 'ban', operation: ban });
    const renewal = this.#renewal(this.#decision.certificate);
    if (renewal) this.#propose({ purpose: 'renewal', operation: renewal });
  }

  /** Returns the operation for a renewed certificate. Without it, membership would end when the old one expires. */
  #renewal(member: DecidedDocuments['certificate']): Uint8Array | undefined {
    const { certificate, signed } = this.certificate.current;
    if (!member || !renews(certificate, member)) return undefined;
    return encodeOperation({ kind: 'join', certificate: signed });
  }
}
