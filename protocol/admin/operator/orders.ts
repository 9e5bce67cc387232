import { hash, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { checkDelegation, DELEGATION_BYTES, openDelegation } from '../../cluster/membership/delegation.ts';
import { openDocument, signDocument } from '../../cluster/membership/envelope.ts';
import { type Genesis, genesisSchema, type TrustAnchor } from '../../cluster/membership/genesis.ts';
import { popIdOf, publicKeyOf } from '../../cluster/membership/pop-key.ts';
import { BoundedMap } from '../../core/bounded-map.ts';
import { coded, isErrorCode, PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec, opaque } from '../../core/wire/codec.ts';
import { orUndefined, record } from '../../core/wire/fields.ts';
import { converted } from '../../core/wire/packing.ts';
import { bytes, popId, text, uint } from '../../core/wire/schemas.ts';
import { PAYLOAD_BYTES } from './calls.ts';
import type { Caller } from './handler.ts';

/**
 * One call of the operator and its reply per connection, on the port of the peers. The caller sends its credential,
 * which is a delegation or empty, and then a signed order. Neither side needs admission.
 */
export const OPERATOR_PROTOCOL = '/presage/operator/1';

/** A call for one PoP. It is signed, so that another PoP can pass it on. */
export interface Order {
  /** Undefined for the PoP at the other end of the connection. */
  readonly target: PopId | undefined;
  readonly name: string;
  readonly request: Uint8Array;
  /** Unix ms. */
  readonly at: number;
  /** Makes two equal calls differ, 8 bytes. */
  readonly nonce: Uint8Array;
}

export const ORDER_BYTES = PAYLOAD_BYTES + 1024;
/** Time for which an order that was passed on is valid, ms. The PoP that passed it on could otherwise repeat it later. */
const FRESH_MS = 300_000;
const SEEN_ORDERS = 4096;
const MESSAGE_LENGTH = 2000;

const KIND = {
  domain: 'presage/operator-order/1',
  maxBytes: ORDER_BYTES,
  code: 'OPERATOR_REFUSED',
  depth: 1,
  elements: 8,
  schema: record({
    genesis: genesisSchema,
    target: orUndefined(popId),
    name: text(32),
    request: bytes(PAYLOAD_BYTES),
    at: uint(),
    nonce: bytes(8),
  }),
} as const;

export const signOrder = (order: Order, genesis: Genesis, key: KeyObject): Uint8Array =>
  signDocument(KIND, { ...order, genesis }, key);

/** The reply to an order, or the error of the PoP. */
export const OUTCOME = messageCodec(
  'outcome of an order',
  converted(
    v.union([v.strictTuple([bytes(PAYLOAD_BYTES)]), v.strictTuple([text(64), text(MESSAGE_LENGTH)])]),
    (row): Uint8Array | PresageError =>
      row.length === 1 ? row[0] : new PresageError(isErrorCode(row[0]) ? row[0] : 'PEER_REFUSED', row[1]),
    (outcome) =>
      outcome instanceof PresageError
        ? ([outcome.code, outcome.message.slice(0, MESSAGE_LENGTH)] as const)
        : ([outcome] as const),
  ),
);

export const failureOf = (error: unknown): Uint8Array => OUTCOME.encode(coded(error));

/** Passes an order on to a PoP that the operator cannot dial. The request is `[credential, order]`, and the reply an `OUTCOME`. */
export const FORWARD_PROTOCOL = streamProtocol({
  name: 'orders',
  id: '/presage/orders/1',
  concurrency: 4,
  request: messageCodec('forwarded order', v.strictTuple([bytes(DELEGATION_BYTES), bytes(ORDER_BYTES)])),
  reply: opaque(OUTCOME.maxBytes),
});

export interface OrderTrust extends TrustAnchor {
  readonly self: PopId;
  isRevoked(key: PopId): boolean;
}

/** Verifies the callers and orders that reach one PoP. All methods throw `OPERATOR_REFUSED`. */
export class OrderVerifier {
  readonly #trust: OrderTrust;
  readonly #seen = new BoundedMap<string, true>(SEEN_ORDERS);

  constructor(trust: OrderTrust) {
    this.#trust = trust;
  }

  /** Verifies the credential of the peer `from`, which the transport has authenticated. */
  admit(credential: Uint8Array, from: PopId, now: number): Caller {
    const caller = this.#callerOf(credential, now);
    if (from === (caller.delegation?.key ?? popIdOf(this.#trust.operatorKey))) return caller;
    throw new PresageError('OPERATOR_REFUSED', "the key is not that of this cluster's operator");
  }

  open(signed: Uint8Array, { delegation }: Caller): Order {
    const key = delegation ? publicKeyOf(delegation.key) : this.#trust.operatorKey;
    const { genesis, ...order } = openDocument(KIND, signed, key);
    if (genesis !== this.#trust.genesis)
      throw new PresageError('OPERATOR_REFUSED', 'the PoP belongs to another cluster');
    return order;
  }

  /** Verifies an order that a peer has passed on. Accepts it only once. Also throws `CLOCK_SKEW`. */
  openForwarded(credential: Uint8Array, signed: Uint8Array, now: number): [Order, Caller] {
    const caller = this.#callerOf(credential, now);
    const order = this.open(signed, caller);
    const digest = hash('sha256', signed);
    if (order.target !== this.#trust.self || this.#seen.has(digest))
      throw new PresageError('OPERATOR_REFUSED', 'the call is for another PoP, or was repeated');
    if (Math.abs(now - order.at) > FRESH_MS)
      throw new PresageError('CLOCK_SKEW', "the clocks of the PoP and of the operator's machine differ");
    this.#seen.set(digest, true);
    return [order, caller];
  }

  #callerOf(credential: Uint8Array, now: number): Caller {
    if (credential.length === 0) return { delegation: undefined };
    const { operatorKey, genesis, isRevoked } = this.#trust;
    const delegation = openDelegation(credential, operatorKey, genesis);
    checkDelegation(delegation, now, isRevoked);
    return { delegation };
  }
}
