import type { Enclosures, Standing } from '../../protocol/cluster/charter/standing.ts';
import { type Certificate, renews } from '../../protocol/cluster/membership/certificate.ts';
import { FIRST_GENERATION, type Generation, isLater } from '../../protocol/cluster/membership/members.ts';
import type { Decision } from '../../protocol/consensus/decision/decision.ts';
import { encodeOperation } from '../../protocol/consensus/decision/roster.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { Config } from '../config/config.ts';
import { ActiveCharter, type ActiveCharterDeps } from './charter.ts';
import type { DocumentExchange } from './document-exchange.ts';
import type { DocumentHolder } from './document-spreader.ts';
import { Founders } from './founders.ts';
import type { Identity } from './identity.ts';
import { Members } from './members.ts';
import { OwnCertificate } from './own-certificate.ts';
import { Revocations } from './revocations.ts';
import { type Readers, UpgradeGate } from './upgrade-gate.ts';

// How configuration reaches all PoPs without a control plane. The operator signs four documents: the charter (sites and
// rules), the founders (first voters), the members (voters after a restart of consensus) and the revocations. Each PoP
// verifies the signature itself, so it can accept a document from any peer.
//
// An operator puts version 8 of the charter on one PoP, and sends SIGHUP. That PoP activates it, compares versions with
// its peers, and sends it to those that have version 7. They do the same. A PoP that was down catches up when it
// connects. Version 8 is also proposed to consensus, until a decision contains it.
//
// - A newer charter takes effect without a quorum. Consensus has the last word between two with the same version.
// - A charter that a connected PoP could not follow waits for its upgrade; see upgrade-gate.ts.
// - Each kind has one way in: `ActiveCharter` asks `objectionTo`, and lists of revocations add up in a `RevocationSet`.
// - The active charter is stored, so a restart with an older file does not roll it back.

/** An operation that proposes an operator document. It replaces earlier ones with the same purpose. */
export interface OperatorOperation {
  readonly purpose: 'charter' | 'ban' | 'renewal';
  readonly operation: Uint8Array;
}

/** A charter that waits, because it adds features that some PoPs cannot read. */
export interface WithheldCharter {
  readonly version: number;
  readonly features: readonly string[];
  /** Connected PoPs whose release cannot read one of the features. */
  readonly lacking: readonly PopId[];
}

/** The parts of a decision that concern operator documents. */
type DecidedDocuments = Pick<Decision, 'charter' | 'banned' | 'certificate' | 'roster'>;

/**
 * Keeps the operator documents up to date: charter, founders, members and revocations. Also proposes this PoP's certificate if
 * it is newer than the one in the roster.
 */
export class ClusterDocuments implements DocumentHolder {
  readonly charters: ActiveCharter;
  readonly founders: Founders;
  readonly members: Members;
  readonly revocations: Revocations;
  readonly certificate: OwnCertificate;
  readonly #log: Log;
  #documents: DocumentExchange | undefined;
  #gate: UpgradeGate | undefined;
  #decidedIn = FIRST_GENERATION;
  #decision: DecidedDocuments | undefined;
  #propose: (operation: OperatorOperation) => void = () => undefined;

  private constructor(
    certificate: OwnCertificate,
    charters: ActiveCharter,
    founders: Founders,
    members: Members,
    revocations: Revocations,
    log: Log,
  ) {
    this.#log = log;
    this.certificate = certificate;
    certificate.watch(() => this.#offer());
    this.charters = charters;
    this.founders = founders;
    this.members = members;
    this.revocations = revocations;
  }

  /** Loads the documents from `identity` and from the database. */
  static async open(
    config: Pick<Config, 'cluster'>,
    { membership: trust, cluster, charter, own }: Identity,
    deps: ActiveCharterDeps,
    earlierRevocations?: Uint8Array,
  ): Promise<ClusterDocuments> {
    const founders = await Founders.open({ cluster, signed: trust?.founders?.signed, trust }, deps);
    const revocations = await Revocations.open(
      { trust, paths: config.cluster },
      [earlierRevocations, trust?.revocations],
      deps,
    );
    const charters = await ActiveCharter.open(
      {
        own: trust?.charter ?? charter,
        trust,
        file: config.cluster.charter,
        isRevoked: (key) => revocations.has(key),
      },
      deps,
    );
    return new ClusterDocuments(
      new OwnCertificate(own, trust),
      charters,
      founders,
      await Members.open({ trust, paths: config.cluster, own: trust?.members, founders }, deps),
      revocations,
      deps.log,
    );
  }

  /** Starts exchanging documents with peers. See `Revocations.connect` for `revoke`. A standalone PoP has no `readers`. */
  connect(documents: DocumentExchange, revoke: (signed: Uint8Array) => void, readers?: Readers): void {
    this.#documents = documents;
    this.charters.onStanding(() => {
      documents.spread();
      this.#offer();
    });
    this.revocations.connect(documents, revoke);
    this.charters.connect(documents);
    this.founders.connect(documents);
    this.members.connect(documents);
    this.members.watch(() => documents.spread());
    this.#gate = readers && new UpgradeGate(this.charters, readers, documents, this.#log);
  }

  /** Sets the function that submits operations to consensus. */
  proposeTo(propose: (operation: OperatorOperation) => void): void {
    this.#propose = propose;
  }

  /** Applies a decision, and proposes documents that are newer on this PoP. Call this after every decision. */
  decided(decision: DecidedDocuments, generation: Generation = FIRST_GENERATION): void {
    this.#decidedIn = generation;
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

  /** Returns the generation of the last decision. */
  get decidedIn(): Generation {
    return this.#decidedIn;
  }

  /** Returns the founders, and the members with which the current generation has started. */
  firstMembers(): Certificate[] {
    const first = [...(this.members.list?.members ?? []), ...(this.founders.cluster()?.founders ?? [])];
    return first.map(({ certificate }) => certificate);
  }

  /** Reloads the operator's files on SIGHUP. */
  async reread(): Promise<void> {
    await Promise.all([this.charters.reread(), this.members.reread(), this.revocations.reread()]);
    this.#offer();
  }

  /** Returns the charter that waits for upgrades. */
  withheldCharter(): WithheldCharter | undefined {
    const candidate = this.charters.candidate();
    const lacking = this.#gate?.lacking() ?? [];
    return candidate && lacking.length > 0 ? { ...candidate, lacking } : undefined;
  }

  standing(): Standing {
    return { ...this.charters.standing(), generation: this.members.generation };
  }

  /** See `DocumentExchange.standingOf`. */
  standingOf(peer: PopId): Standing | undefined {
    return this.#documents?.standingOf(peer);
  }

  newerThan(standing: Standing): Enclosures {
    const { list } = this.members;
    const members = list && isLater(list.generation, standing.generation) ? list.signed : undefined;
    return { charter: this.charters.newerThan(standing), members };
  }

  take({ charter, members }: Enclosures): void {
    if (members) this.members.receive(members);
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
