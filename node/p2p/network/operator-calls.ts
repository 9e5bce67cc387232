import type { Libp2p } from '@libp2p/interface';
import type { OperatorHandler } from '../../../protocol/admin/operator/handler.ts';
import { OPERATOR_PROTOCOL, ORDER_BYTES } from '../../../protocol/admin/operator/orders.ts';
import { DELEGATION_BYTES } from '../../../protocol/cluster/membership/delegation.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Mesh } from './mesh.ts';
import { OPERATOR_CALL_MS, type OrderIdentity, OrderServer } from './order-server.ts';
import { answerOnce, receive } from './single-calls.ts';

/** Accepts the operator's connections on the port of the peers. */
export async function serveOperator(
  node: Pick<Libp2p, 'handle'>,
  operatorHandler: OperatorHandler,
  identity: Omit<OrderIdentity, 'isRevoked'>,
  { gate, streams, directory }: Pick<Mesh, 'gate' | 'streams' | 'directory'>,
  { clock, metrics }: Pick<World, 'clock' | 'metrics'>,
): Promise<void> {
  const server = new OrderServer(
    { ...identity, isRevoked: (key) => directory.isRevoked(key) },
    { operatorHandler, streams, clock, metrics },
  );
  await answerOnce(node, OPERATOR_PROTOCOL, (stream, from, connection) =>
    server.outcomeOf(async () => {
      let credential: Uint8Array = new Uint8Array();
      // Only a caller with a valid credential may send much, or stay long.
      const signed = await receive(stream, DELEGATION_BYTES, (first) => {
        server.admit(first, from);
        credential = first;
        gate.extend(connection, OPERATOR_CALL_MS);
        return ORDER_BYTES;
      });
      return server.answer(credential, signed, from);
    }),
  );
}
