import type { KeyObject } from 'node:crypto';
import type { Caller, OperatorHandler } from '../../../protocol/admin/operator/handler.ts';
import {
  FORWARD_PROTOCOL,
  failureOf,
  type Order,
  type OrderTrust,
  OrderVerifier,
  OUTCOME,
} from '../../../protocol/admin/operator/orders.ts';
import { signReceipt, WITH_RECEIPT } from '../../../protocol/admin/operator/receipts.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import type { World } from '../../../protocol/core/ports/world.ts';

/** Timeout of a call of the operator, including its connection, real ms. */
export const OPERATOR_CALL_MS = 30_000;
/** Shorter, so that the operator learns why the call has failed. */
const FORWARD_MS = 20_000;

export interface OrderIdentity extends OrderTrust {
  readonly privateKey: KeyObject;
}

interface Deps extends Pick<World, 'clock' | 'metrics'> {
  readonly operatorHandler: OperatorHandler;
  readonly streams: Streams;
}

/** Answers the operator's orders with an `OUTCOME`, and passes those for other PoPs on. */
export class OrderServer {
  readonly #identity: OrderIdentity;
  readonly #deps: Deps;
  readonly #verifier: OrderVerifier;

  constructor(identity: OrderIdentity, deps: Deps) {
    this.#identity = identity;
    this.#deps = deps;
    this.#verifier = new OrderVerifier(identity);
    deps.streams.handle(FORWARD_PROTOCOL, (_from, [credential, signed]) =>
      this.outcomeOf(() =>
        this.#obey(signed, ...this.#verifier.openForwarded(credential, signed, deps.clock.now())),
      ),
    );
  }

  /** See `OrderVerifier.admit`. */
  admit(credential: Uint8Array, from: PopId): Caller {
    return this.#verifier.admit(credential, from, this.#deps.clock.now());
  }

  /** Answers an order from the operator's own connection. */
  answer(credential: Uint8Array, signed: Uint8Array, from: PopId): Promise<Uint8Array> {
    return this.outcomeOf(() => {
      const caller = this.admit(credential, from);
      const order = this.#verifier.open(signed, caller);
      const { target = this.#identity.self } = order;
      if (target === this.#identity.self) return this.#obey(signed, order, caller);
      return this.#deps.streams.call(target, FORWARD_PROTOCOL, [credential, signed], {
        deadlineMs: FORWARD_MS,
      });
    });
  }

  /** Turns what `work` throws into an outcome. */
  async outcomeOf(work: () => Promise<Uint8Array>): Promise<Uint8Array> {
    try {
      return await work();
    } catch (error) {
      if (codeOf(error) === 'OPERATOR_REFUSED')
        this.#deps.metrics.count('errors_total', { code: 'OPERATOR_REFUSED' });
      return failureOf(error);
    }
  }

  async #obey(signed: Uint8Array, { name, request }: Order, caller: Caller): Promise<Uint8Array> {
    const call = name.startsWith(WITH_RECEIPT) ? name.slice(WITH_RECEIPT.length) : name;
    const outcome = await this.outcomeOf(async () =>
      OUTCOME.encode(await this.#deps.operatorHandler.answer(call, request, caller)),
    );
    return call === name ? outcome : OUTCOME.encode(signReceipt(signed, outcome, this.#identity.privateKey));
  }
}
