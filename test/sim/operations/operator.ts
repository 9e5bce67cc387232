import type { KeyObject } from 'node:crypto';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { SignedCharter } from '../../../protocol/cluster/charter/document.ts';
import { issueCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import { type Founder, issueFounders } from '../../../protocol/cluster/membership/founders.ts';
import {
  issueMembers,
  type MemberList,
  retires,
  verifyMembers,
} from '../../../protocol/cluster/membership/members.ts';
import { nextMembers } from '../../../protocol/cluster/membership/succession.ts';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import { CLUSTER, charterOf, GENESIS, OPERATOR_KEY, popOf, signedCharter } from '../cluster/operator.ts';
import type { Credentials } from '../world/pop.ts';
import type { Fleet, Machine } from './fleet.ts';

export const YEAR_MS = 365 * 86_400_000;
export const EPOCH_LENGTH_MS = 5_000;
const FIRST_CHARTER = charterOf(EPOCH_LENGTH_MS, 1);

interface Issued extends Founder {
  readonly key: KeyObject;
}

/** The path that the charter with this version blocks. */
export const blockedPath = (version: number): string => `/leak-${version}`;

/** The operator's directory, and what the commands of `presage keys` do with it. */
export class Operator {
  charter: SignedCharter = signedCharter(FIRST_CHARTER);
  list: MemberList | undefined;
  readonly #fleet: Fleet;
  readonly #issued = new Map<PopId, Issued>();
  #founders: Pick<Credentials, 'founders' | 'signedFounders'> = {
    founders: undefined,
    signedFounders: undefined,
  };

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
  }

  /** The certificates of the keys that are not retired. */
  get pops(): Issued[] {
    return [...this.#issued.values()].filter(({ certificate }) => !this.isRetired(certificate.pop));
  }

  get founders(): PopId[] {
    return this.#founders.founders?.map(({ certificate }) => certificate.pop) ?? [];
  }

  isRetired(pop: PopId): boolean {
    return retires(this.list, pop);
  }

  /** Returns the files of the founders, whose certificates have these lifetimes. */
  found(lifetimes: readonly number[]): Credentials[] {
    const pops = lifetimes.map((ms) => this.certify(ms));
    const founders = pops.map(({ own }) => own);
    const signed = founders.map((one) => one.signed);
    this.#founders = { founders, signedFounders: issueFounders(signed, GENESIS, OPERATOR_KEY) };
    return pops.map((files) => ({ ...files, ...this.#founders }));
  }

  /** Returns the files of a PoP with a new key. */
  certify(lifetimeMs: number, name?: string): Credentials {
    const { key, certificate } = popOf(this.#issued.size);
    const own = this.#sign(
      { key, certificate: { ...certificate, name: name ?? certificate.name } },
      lifetimeMs,
    );
    return { key, own, cluster: CLUSTER, genesis: GENESIS, charter: this.charter, ...this.#founders };
  }

  /** Renews all certificates. Running PoPs take theirs at once, and the others find it at their next start. */
  renew(): void {
    for (const issued of this.pops) {
      const own = this.#sign(issued, YEAR_MS);
      for (const { pop, files } of this.#fleet.machines.filter((one) => one.pop.id === own.certificate.pop)) {
        files.own = own;
        pop.running?.operator.certificate.install(own.signed, this.#fleet.now);
      }
    }
  }

  /** Signs a charter with a further site, and with a rule that blocks a path. */
  amend(): SignedCharter {
    const version = this.charter.terms.version + 1;
    const [first, second] = FIRST_CHARTER.sites;
    const sites: Charter['sites'] = [
      { ...first!, rules: [{ name: 'leak', path: [blockedPath(version)], respond: 403 }] },
      { ...second!, id: `site-${version}` as SiteId, hosts: [`site-${version}.example`] },
    ];
    this.charter = signedCharter({ ...FIRST_CHARTER, version, sites });
    return this.charter;
  }

  /** Signs the next list of members, and gives it to the machines that the operator reaches. */
  reform(retiring: readonly PopId[], reached: readonly Machine[]): MemberList {
    const draft = nextMembers({
      previous: this.list,
      pops: this.pops.map((one) => ({
        ...one,
        isRunning: reached.some(({ pop }) => pop.id === one.certificate.pop),
      })),
      retiring: this.pops.map(({ certificate }) => certificate).filter(({ pop }) => retiring.includes(pop)),
      now: this.#fleet.now,
    });
    const list = verifyMembers(issueMembers(draft, GENESIS, OPERATOR_KEY), CLUSTER.operatorKey, GENESIS);
    this.list = list;
    for (const { pop } of reached)
      void pop.running?.operator.members.consider(list.signed).catch(() => undefined);
    return list;
  }

  #sign({ key, certificate: fields }: Omit<Issued, 'signed'>, lifetimeMs: number): Founder {
    const { now } = this.#fleet;
    const certificate = { ...fields, notBefore: now, expiry: now + lifetimeMs };
    const signed = issueCertificate(certificate, OPERATOR_KEY);
    this.#issued.set(certificate.pop, { key, certificate, signed });
    return { certificate, signed };
  }
}
