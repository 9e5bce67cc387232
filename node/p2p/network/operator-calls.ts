import type { Libp2p } from '@libp2p/interface';
import type { OperatorHandler } from '../../../protocol/admin/operator/handler.ts';
import {
  FORWARD_PROTOCOL,
  failureOf,
  OPERATOR_PROTOCOL,
  ORDER_BYTES,
  type OrderTrust,
  OrderVerifier,
  OUTCOME,
} from '../../../protocol/admin/operator/orders.ts';
import { DELEGATION_BYTES } from '../../../protocol/cluster/membership/delegation.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Mesh } from './mesh.ts';
import { answerOnce, receive } from './single-calls.ts';

/** Timeout of a call of the operator, including its connection, real ms. */
export const OPERATOR_CALL_MS = 30_000;
/** Shorter, so that the operator learns why the call has failed. */
const FORWARD_MS = 20_000;

/** Answers the operator's calls with `operatorHandler`, and passes those for other PoPs on. */
export async function serveOperator(
  node: Pick<Libp2p, 'handle'>,
  operatorHandler: OperatorHandler,
  trust: Omit<OrderTrust, 'isRevoked'>,
  { gate, streams, directory }: Pick<Mesh, 'gate' | 'streams' | 'directory'>,
  { clock, metrics }: Pick<World, 'clock' | 'metrics'>,
): Promise<void> {
  const verifier = new OrderVerifier({ ...trust, isRevoked: (key) => directory.isRevoked(key) });
  const failed = (error: unknown) => {
    if (codeOf(error) === 'OPERATOR_REFUSED') metrics.count('errors_total', { code: 'OPERATOR_REFUSED' });
    return failureOf(error);
  };
  streams.handle(FORWARD_PROTOCOL, async (_from, [credential, signed]) => {
    try {
      const [{ name, request }, caller] = verifier.openForwarded(credential, signed, clock.now());
      return OUTCOME.encode(await operatorHandler.answer(name, request, caller));
    } catch (error) {
      return failed(error);
    }
  });
  await answerOnce(node, OPERATOR_PROTOCOL, async (stream, from, connection) => {
    try {
      let credential: Uint8Array = new Uint8Array();
      // Only a caller with a valid credential may send much, or stay long.
      const signed = await receive(stream, DELEGATION_BYTES, (first) => {
        verifier.admit(first, from, clock.now());
        credential = first;
        gate.extend(connection, OPERATOR_CALL_MS);
        return ORDER_BYTES;
      });
      const caller = verifier.admit(credential, from, clock.now());
      const { target = trust.self, name, request } = verifier.open(signed, caller);
      if (target === trust.self) return OUTCOME.encode(await operatorHandler.answer(name, request, caller));
      return await streams.call(target, FORWARD_PROTOCOL, [credential, signed], { deadlineMs: FORWARD_MS });
    } catch (error) {
      return failed(error);
    }
  });
}
