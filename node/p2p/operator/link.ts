import { type KeyObject, randomBytes } from 'node:crypto';
import type { Libp2p } from '@libp2p/interface';
import { type OperatorCall, SURVEY_CALL } from '../../../protocol/admin/operator/calls.ts';
import { OPERATOR_PROTOCOL, OUTCOME, signOrder } from '../../../protocol/admin/operator/orders.ts';
import type { Genesis } from '../../../protocol/cluster/membership/genesis.ts';
import type { MemberList } from '../../../protocol/cluster/membership/members.ts';
import type { RevocationList } from '../../../protocol/cluster/membership/revocation.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { membersOf, type OperatorFiles, revocationsOf } from '../../cluster/issue.ts';
import { createCallingNode } from '../joining/relays.ts';
import { OPERATOR_CALL_MS } from '../network/operator-calls.ts';
import { callOnce } from '../network/single-calls.ts';
import { guessedAddresses, knownAddresses, saveAddresses } from './addresses.ts';
import { type Findings, type FoundPop, type OwnLists, Search } from './survey.ts';

/** Timeout of the first call to an address, ms. */
const SURVEY_MS = 10_000;

/** The operator's key, or a charter key with its signed delegation. */
export interface Credentials {
  readonly key: KeyObject;
  readonly operatorKey: Uint8Array;
  readonly genesis: Genesis;
  readonly delegation?: Uint8Array | undefined;
}

export interface LinkOptions {
  /** Multiaddrs of PoPs, instead of the known ones. */
  readonly via?: readonly string[] | undefined;
  /** Whether to try the addresses in the certificates too. Default: true. */
  readonly guess?: boolean;
}

export type Answer<Reply> =
  | { readonly pop: FoundPop; readonly reply: Reply; readonly error?: undefined }
  | { readonly pop: FoundPop; readonly error: PresageError };

/** What commands need of a connection to the PoPs, whatever carries its calls. */
export type OperatorLink = Pick<
  ClusterLink,
  'pops' | 'revocations' | 'members' | 'call' | 'callAll' | 'close'
>;

/** The operator's connection to the PoPs of a running cluster. It needs no quorum, and opens no port. */
export class ClusterLink {
  readonly #node: Libp2p;
  readonly #credentials: Credentials;
  readonly #closed = new AbortController();
  /** The last dial of each peer or address. */
  readonly #dials = new Map<string, Promise<unknown>>();
  #findings: Findings = { pops: [], revocations: undefined, members: undefined };

  private constructor(node: Libp2p, credentials: Credentials) {
    this.#node = node;
    this.#credentials = credentials;
  }

  /** Connects with the operator's directory, and saves the addresses in it. Throws like `connect`. */
  static async open(operator: OperatorFiles, { via, guess = true }: LinkOptions = {}): Promise<ClusterLink> {
    const known = await knownAddresses(operator);
    const addresses = via ?? [...known, ...(guess ? await guessedAddresses(operator) : [])];
    const lists = { revocations: await revocationsOf(operator), members: await membersOf(operator) };
    const link = await ClusterLink.connect(operator, addresses, lists);
    await saveAddresses(operator, link.addresses);
    return link;
  }

  /** Finds the PoPs, starting at these multiaddrs. Throws `CLUSTER_UNREACHABLE` or `OPERATOR_REFUSED`. */
  static async connect(
    credentials: Credentials,
    addresses: readonly string[],
    lists: OwnLists = {},
  ): Promise<ClusterLink> {
    const link = new ClusterLink(await createCallingNode(credentials.key), credentials);
    const search = new Search({ ...credentials, ...lists }, (address, target) =>
      link.#send(address, target, SURVEY_CALL, undefined, SURVEY_MS),
    );
    try {
      link.#findings = await search.run(addresses);
      return link;
    } catch (error) {
      await link.close();
      throw error;
    }
  }

  /** All PoPs that may be serving, by name, including those that have not replied. */
  get pops(): readonly FoundPop[] {
    return this.#findings.pops;
  }

  /** The newest list that the operator or a PoP has. */
  get revocations(): RevocationList | undefined {
    return this.#findings.revocations;
  }

  /** The newest list that the operator or a PoP has. */
  get members(): MemberList | undefined {
    return this.#findings.members;
  }

  /** Multiaddrs for a later connection, first those that have worked. */
  get addresses(): string[] {
    const dialed = this.pops.flatMap(({ routes }) => routes.map(({ address }) => withoutPeer(address)));
    return [...new Set([...dialed, ...this.pops.flatMap(({ addresses }) => addresses)])];
  }

  /** Throws the error of the PoP, or `CLUSTER_UNREACHABLE`. */
  async call<Request, Reply>(
    { pop }: Pick<FoundPop, 'pop'>,
    call: OperatorCall<Request, Reply>,
    request: Request,
    timeoutMs = OPERATOR_CALL_MS,
  ): Promise<Reply> {
    const found = this.pops.find((one) => one.pop === pop);
    let failure = found?.failure ?? new PresageError('PEER_UNKNOWN');
    for (const { address, entry } of found?.routes ?? []) {
      try {
        // With the peer id, the dial fails if another machine has taken the address.
        return (await this.#send(`${withoutPeer(address)}/p2p/${entry}`, pop, call, request, timeoutMs))
          .reply;
      } catch (error) {
        failure = coded(error);
        if (failure.code !== 'CLUSTER_UNREACHABLE') break;
      }
    }
    throw failure;
  }

  /** Calls all PoPs, or some, at once. Never throws. */
  callAll<Request, Reply>(
    call: OperatorCall<Request, Reply>,
    request: Request,
    pops = this.pops,
  ): Promise<Answer<Reply>[]> {
    return Promise.all(
      pops.map((pop) =>
        this.call(pop, call, request).then(
          (reply) => ({ pop, reply }),
          (error: unknown) => ({ pop, error: coded(error) }),
        ),
      ),
    );
  }

  async close(): Promise<void> {
    this.#closed.abort();
    await this.#node.stop();
  }

  /** Dials a peer only after its previous dial. libp2p would give both the same connection, which takes only one call. */
  readonly #dial: Libp2p['dial'] = (address, options) => {
    const key = String(address).replace(/.*\/p2p\//, '');
    const dial = () => this.#node.dial(address, options);
    const dialed = (this.#dials.get(key) ?? Promise.resolve()).then(dial, dial);
    this.#dials.set(key, dialed);
    return dialed;
  };

  async #send<Request, Reply>(
    address: string,
    target: PopId | undefined,
    call: OperatorCall<Request, Reply>,
    request: Request,
    timeoutMs: number,
  ): Promise<{ reply: Reply; from: PopId }> {
    const { key, genesis, delegation = new Uint8Array() } = this.#credentials;
    const order = { target, name: call.name, request: call.request.encode(request) };
    const timeout = AbortSignal.timeout(timeoutMs);
    const { reply, from } = await callOnce({ dial: this.#dial }, address, {
      protocol: OPERATOR_PROTOCOL,
      frames: [delegation, signOrder({ ...order, at: Date.now(), nonce: randomBytes(8) }, genesis, key)],
      replyBytes: OUTCOME.maxBytes,
      signal: AbortSignal.any([timeout, this.#closed.signal]),
    }).catch((error: unknown) => {
      if (error instanceof Error && error.name === 'UnsupportedProtocolError')
        throw new PresageError('PEER_INCOMPATIBLE', 'its release takes no calls of the operator');
      throw new PresageError('CLUSTER_UNREACHABLE', timeout.aborted ? 'no reply' : coded(error).message);
    });
    const outcome = OUTCOME.decode(reply);
    if (outcome instanceof PresageError) throw outcome;
    return { reply: call.reply.decode(outcome), from };
  }
}

const withoutPeer = (address: string): string => address.replace(/\/p2p\/[^/]+$/, '');
