import type { Delegation } from '../../cluster/membership/delegation.ts';
import { PresageError } from '../../core/errors.ts';
import type { OperatorCall } from './calls.ts';

/** Who calls: the holder of a charter key, or else the operator. */
export interface Caller {
  readonly delegation: Delegation | undefined;
}

type Handler<Request, Reply> = (request: Request, caller: Caller) => Promise<Reply> | Reply;

/** The calls that a PoP answers for its operator. */
export class OperatorHandler {
  readonly #handlers = new Map<string, Handler<Uint8Array, Uint8Array>>();

  handle<Request, Reply>(call: OperatorCall<Request, Reply>, handler: Handler<Request, Reply>): void {
    this.#handlers.set(call.name, async (request, caller) => {
      if (call.role === 'operator' && caller.delegation)
        throw new PresageError('OPERATOR_REFUSED', `${call.name} needs operator.key, not a charter key`);
      return call.reply.encode(await handler(call.request.decode(request), caller));
    });
  }

  /** Answers an authenticated caller. Throws `PEER_INCOMPATIBLE`, `OPERATOR_REFUSED`, or what the handler throws. */
  async answer(name: string, request: Uint8Array, caller: Caller): Promise<Uint8Array> {
    const handler = this.#handlers.get(name);
    if (handler) return handler(request, caller);
    throw new PresageError('PEER_INCOMPATIBLE', `the PoP is starting, or its release lacks the call ${name}`);
  }
}
