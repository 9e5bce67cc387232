import type { Survey, SurveyedPop } from '../../../protocol/admin/operator/calls.ts';
import { type Certificate, inspectCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import type { Genesis } from '../../../protocol/cluster/membership/genesis.ts';
import {
  isLater,
  type MemberList,
  retires,
  verifyMembers,
} from '../../../protocol/cluster/membership/members.ts';
import { isPeerAddress } from '../../../protocol/cluster/membership/peer-record.ts';
import { type RevocationList, verifyRevocations } from '../../../protocol/cluster/membership/revocation.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';

/** Time for which a PoP is dialed before another one is asked to pass calls on, ms. */
const DETOUR_MS = 500;
/** Time without news after which the PoPs that have not replied count as unreachable, ms. */
const MAX_WAIT_MS = 4_000;
/** Number of PoPs that are asked to pass calls on to each other one. */
const DETOURS = 3;

/** The way to a PoP: the address to dial, and the PoP that listens there. */
export interface OperatorRoute {
  readonly address: string;
  readonly entry: PopId;
}

/** A PoP of the cluster, as the operator's machine has found it. */
export interface FoundPop extends SurveyedPop {
  readonly pop: PopId;
  readonly name: string;
  readonly certificate: Certificate;
  /** Empty if it has not replied. */
  readonly routes: readonly OperatorRoute[];
  /** Why it has not replied. */
  readonly failure: PresageError | undefined;
}

export interface Findings {
  /** By name, without revoked and retired ones. */
  readonly pops: readonly FoundPop[];
  /** The newest lists. */
  readonly revocations: RevocationList | undefined;
  readonly members: MemberList | undefined;
}

/** The lists that the operator has. */
export type OwnLists = Partial<Omit<Findings, 'pops'>>;

/** Calls `SURVEY_CALL` of the PoP at `address`, or of `target` through it. `from` is the peer at that address. */
export type Surveyor = (address: string, target?: PopId) => Promise<{ reply: Survey; from: PopId }>;

interface Trust {
  readonly operatorKey: Uint8Array;
  readonly genesis: Genesis;
}

/** Finds all PoPs of a cluster and a route to each, starting from some addresses. */
export class Search {
  readonly #trust: Trust;
  readonly #survey: Surveyor;
  readonly #listed = new Map<PopId, SurveyedPop & { readonly certificate: Certificate }>();
  readonly #routes = new Map<PopId, OperatorRoute[]>();
  /** The last error of each address, and of each detour by its target. */
  readonly #errors = new Map<string, PresageError>();
  readonly #tried = new Set<string>();
  readonly #done = Promise.withResolvers<void>();
  #revocations: RevocationList | undefined;
  #list: MemberList | undefined;
  #pending = 0;
  #timeout: NodeJS.Timeout | undefined;
  #isOver = false;

  constructor(trust: Trust & OwnLists, survey: Surveyor) {
    this.#trust = trust;
    this.#revocations = trust.revocations;
    this.#list = trust.members;
    this.#survey = survey;
  }

  /** Throws `CLUSTER_UNREACHABLE`, or `OPERATOR_REFUSED` if a PoP refuses the key. */
  async run(addresses: readonly string[]): Promise<Findings> {
    for (const address of addresses) this.#ask(address);
    if (this.#pending > 0) await this.#done.promise;
    this.#isOver = true;
    clearTimeout(this.#timeout);
    const pops = this.#members().map((pop) => this.#found(pop));
    if (pops.some(({ failure }) => !failure))
      return {
        pops: pops.sort((a, b) => a.name.localeCompare(b.name)),
        revocations: this.#revocations,
        members: this.#list,
      };
    const reasons = [...this.#errors].map(([address, { message }]) => `${address}: ${message}`);
    const isRefused = [...this.#errors.values()].some(({ code }) => code === 'OPERATOR_REFUSED');
    const what =
      addresses.length === 0 ? 'no address of a PoP is known' : 'no PoP of the cluster has replied';
    if (isRefused) throw new PresageError('OPERATOR_REFUSED', reasons.join('\n'));
    throw new PresageError('CLUSTER_UNREACHABLE', [what, ...reasons].join('\n'));
  }

  #members() {
    return [...this.#listed.values()].filter(({ certificate }) => !this.#isExcluded(certificate.pop));
  }

  #isExcluded(pop: PopId): boolean {
    return this.#revocations?.revoked.some((one) => one.pop === pop) === true || retires(this.#list, pop);
  }

  #found(listed: SurveyedPop & { readonly certificate: Certificate }): FoundPop {
    const { pop, name } = listed.certificate;
    const routes = (this.#routes.get(pop) ?? []).filter(({ entry }) => !this.#isExcluded(entry));
    const errors = [...listed.addresses, pop].flatMap((key) => this.#errors.get(key) ?? []);
    // An error from the PoP itself says more than one from the way to it.
    const error =
      errors.find(({ code }) => !['CLUSTER_UNREACHABLE', 'PEER_UNKNOWN'].includes(code)) ?? errors[0];
    const failure = error ?? new PresageError('CLUSTER_UNREACHABLE', 'no reply');
    return { ...listed, pop, name, routes, failure: routes.length > 0 ? undefined : failure };
  }

  #ask(address: string, target?: PopId): void {
    const key = `${address} ${target}`;
    if (this.#isOver || this.#tried.has(key)) return;
    this.#tried.add(key);
    this.#pending += 1;
    void this.#attempt(address, target)
      .catch((error: unknown) => this.#errors.set(target ?? address, coded(error)))
      .finally(() => {
        this.#pending -= 1;
        const pops = this.#members().map(({ certificate }) => certificate.pop);
        const isComplete = pops.length > 0 && pops.every((pop) => this.#routes.has(pop));
        if (this.#pending === 0 || isComplete) this.#done.resolve();
      });
  }

  async #attempt(address: string, target: PopId | undefined): Promise<void> {
    if (target) await new Promise((resolve) => setTimeout(resolve, DETOUR_MS).unref());
    if (this.#isOver || (target && this.#routes.has(target))) return;
    const { reply, from } = await this.#survey(address, target);
    if (this.#isOver) return;
    const pop = target ?? from;
    this.#learn(pop, reply);
    this.#routes.set(pop, [...(this.#routes.get(pop) ?? []), { address, entry: from }]);
    clearTimeout(this.#timeout);
    this.#timeout = setTimeout(() => this.#done.resolve(), MAX_WAIT_MS);
    const entries = [...this.#routes].flatMap(
      ([one, routes]) => routes.find(({ entry }) => entry === one) ?? [],
    );
    for (const { certificate, addresses } of this.#members()) {
      if (this.#routes.has(certificate.pop)) continue;
      for (const direct of addresses.filter(isPeerAddress)) this.#ask(direct);
      for (const detour of entries.slice(0, DETOURS)) this.#ask(detour.address, certificate.pop);
    }
  }

  /** Takes the reply of `pop`. Throws `ADMIT_*` unless the operator has certified that PoP. */
  #learn(pop: PopId, { pops, revocations, members }: Survey): void {
    const { operatorKey, genesis } = this.#trust;
    const listed = pops.map((one) => ({
      ...one,
      certificate: inspectCertificate(one.signed, operatorKey, genesis),
    }));
    if (listed[0]?.certificate.pop !== pop) throw new PresageError('ADMIT_IDENTITY');
    const list = revocations && verifyRevocations(revocations, operatorKey, genesis);
    if (list && list.version > (this.#revocations?.version ?? 0)) this.#revocations = list;
    const newest = members && verifyMembers(members, operatorKey, genesis);
    if (newest && (!this.#list || isLater(newest.generation, this.#list.generation))) this.#list = newest;
    if (retires(this.#list, pop)) throw new PresageError('ADMIT_RETIRED');
    if (this.#isExcluded(pop)) throw new PresageError('ADMIT_REVOKED');
    for (const one of listed) {
      const other = one.certificate.pop;
      // What a PoP says about itself counts most.
      if (other === pop || (!this.#routes.has(other) && !this.#listed.get(other)?.features))
        this.#listed.set(other, one);
    }
  }
}
