import { generateKeyPairSync } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { signGrant } from '../../../protocol/cluster/joining/grant.ts';
import type { Invitation } from '../../../protocol/cluster/joining/invitation.ts';
import { type JoinRequest, verifyRequest } from '../../../protocol/cluster/joining/request.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import {
  type CertificateDraft,
  createFounders,
  type OperatorFiles,
  type PopFields,
  saveCertificate,
  splitAddresses,
} from '../../cluster/issue.ts';
import { areFounders, draftInCharter, grantOf } from './grants.ts';
import { checkToken, isRedeemed, readInvitations, redeemToken } from './invitations.ts';
import { openRelayClient, POLL_MS, type RelayClient } from './relays.ts';

/** A verified request, and the relays that store it. */
export interface Pending extends JoinRequest {
  readonly signed: Uint8Array;
  readonly relays: readonly string[];
}

/** A request with the certificate that it would get. */
export interface JoinCandidate extends CertificateDraft {
  readonly request: Pending;
}

/** The operator's side of joining: fetches requests from the relays, and answers them. */
export class Approval {
  readonly #operator: OperatorFiles;
  readonly #client: RelayClient;
  readonly #valid: readonly Invitation[];
  readonly #relays: readonly string[];

  private constructor(
    operator: OperatorFiles,
    client: RelayClient,
    valid: readonly Invitation[],
    via: readonly string[] | undefined,
  ) {
    this.#operator = operator;
    this.#client = client;
    this.#valid = valid;
    this.#relays = [...new Set(via ?? valid.flatMap(({ bootstrap }) => bootstrap))];
  }

  /** Uses the relays `via`, or those of all valid tokens. */
  static async open(operator: OperatorFiles, via?: readonly string[]): Promise<Approval> {
    const valid = (await readInvitations(operator)).filter(({ expiry }) => expiry > Date.now());
    return new Approval(operator, await openRelayClient(operator.key), valid, via);
  }

  /** Returns the waiting requests, and the error of each relay that failed. Throws `JOIN_TOKEN` if no token is valid. */
  async list(): Promise<{ requests: Pending[]; failures: string[] }> {
    if (this.#valid.length === 0) throw new PresageError('JOIN_TOKEN', 'no token exists that is still valid');
    const found = new Map<string, Pending>();
    const failures: string[] = [];
    const query = async (relay: string) => {
      const outcome = await this.#client.call(relay, ['list']);
      if (typeof outcome[1] === 'string') failures.push(`${relay}: ${outcome[1]}`);
      for (const signed of outcome[0] === 'requests' ? outcome[1] : []) {
        const request = this.#verify(signed);
        if (!request) continue;
        const key = `${request.invitation.id} ${request.pop}`;
        found.set(key, { ...request, signed, relays: [...new Set(found.get(key)?.relays).add(relay)] });
      }
    };
    await Promise.all(this.#relays.map(query));
    return { requests: [...found.values()], failures };
  }

  /**
   * Waits until each name or peer id has a request. Those that are `approved` already need none, but are awaited while an
   * unused token could renew them. Throws `JOIN_MISSING`, `JOIN_CONFLICT` or `JOIN_TOKEN`.
   */
  async waitFor(
    wanted: readonly string[],
    approved: ReadonlySet<string>,
    timeoutMs: number,
    waiting: (text: string) => void,
  ): Promise<Pending[]> {
    if (this.#valid.length === 0 && wanted.every((one) => approved.has(one))) return [];
    const deadline = performance.now() + timeoutMs;
    for (let attempt = 0; ; attempt += 1) {
      const { requests, failures } = await this.list();
      const chosen = await Promise.all(wanted.map((one) => this.#choose(one, requests)));
      const silent = wanted.filter((_, index) => !chosen[index]);
      const missing = silent.filter((one) => !approved.has(one)).join(', ');
      const isLate = performance.now() >= deadline;
      if (missing === '' && (silent.length === 0 || isLate || !(await this.#hasUnusedToken(requests))))
        return [...new Set(chosen.flatMap((request) => request ?? []))];
      if (isLate)
        throw new PresageError('JOIN_MISSING', [`no request from ${missing}`, ...failures].join('\n'));
      if (attempt === 0) waiting(`Waiting for a request from ${silent.join(', ')}.`);
      await sleep(POLL_MS);
    }
  }

  /** Drafts the certificate for a request without writing anything. `force` lets it take the name of another PoP. */
  async draft(request: Pending, overrides: Omit<PopFields, 'name'>, force: boolean): Promise<JoinCandidate> {
    const fields = { ...request.fields, ...splitAddresses(request.fields.addresses), ...overrides };
    return { ...(await draftInCharter(this.#operator, request.pop, fields, force)), request };
  }

  /**
   * Saves the certificates and sends the grants. In a new cluster, the candidates become the founders. After a failure,
   * the same requests can be approved again.
   */
  async grant(candidates: readonly JoinCandidate[]): Promise<{ founded: boolean }> {
    const operator = this.#operator;
    const names = new Set(candidates.map(({ certificate }) => certificate.name));
    const tokens = new Set(candidates.map(({ request }) => request.invitation.id));
    if (Math.min(names.size, tokens.size) < candidates.length) throw new PresageError('JOIN_CONFLICT');
    const founded = candidates.length > 0 && (await areFounders(operator, names));
    for (const candidate of candidates) {
      await redeemToken(operator, candidate.request);
      await saveCertificate(operator, candidate);
    }
    if (founded) await createFounders(operator, []);
    for (const candidate of candidates) await this.#send(candidate);
    return { founded };
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  /** Returns the request with this name or peer id. A name is not enough if the token may have been stolen. */
  async #choose(wanted: string, requests: readonly Pending[]): Promise<Pending | undefined> {
    const named = requests.filter(({ pop, fields }) => pop === wanted || fields.name === wanted);
    const checks = await Promise.allSettled(named.map((request) => checkToken(this.#operator, request)));
    const valid = named.filter((_, index) => checks[index]?.status === 'fulfilled');
    // A machine that was restarted with a new token has two requests for a while.
    const chosen = valid.at(-1);
    if (!chosen && checks[0]?.status === 'rejected') throw checks[0].reason;
    if (!chosen || chosen.pop === wanted) return chosen;
    const rivals = requests.filter(
      (other) => valid.includes(other) || other.invitation.id === chosen.invitation.id,
    );
    if (rivals.every(({ pop }) => pop === chosen.pop)) return chosen;
    const lines = rivals.map(({ pop, fields }) => `${fields.name} ${pop}`);
    throw new PresageError(
      'JOIN_CONFLICT',
      [`several machines use the name or token of ${wanted}:`, ...lines].join('\n'),
    );
  }

  async #send({ request, signed: certificate }: JoinCandidate): Promise<void> {
    const keys = { operator: this.#operator.key, ephemeral: generateKeyPairSync('x25519').privateKey };
    const grant = signGrant(await grantOf(this.#operator, certificate), request, keys);
    const outcomes = await Promise.all(
      request.relays.map((relay) => this.#client.call(relay, ['grant', request.signed, grant])),
    );
    if (!outcomes.some(([kind]) => kind === 'stored')) {
      throw new PresageError('JOIN_MISSING', `the response to ${request.fields.name} could not be delivered`);
    }
  }

  /** Skips an invalid request, so that one faulty relay cannot block approvals. */
  #verify(signed: Uint8Array): JoinRequest | undefined {
    return attempt(() => verifyRequest(signed, this.#operator, Date.now()));
  }

  async #hasUnusedToken(requests: readonly Pending[]): Promise<boolean> {
    const unseen = this.#valid.filter(({ id }) => !requests.some(({ invitation }) => invitation.id === id));
    return (await Promise.all(unseen.map((one) => isRedeemed(this.#operator, one)))).includes(false);
  }
}
