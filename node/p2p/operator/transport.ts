import type { KeyObject } from 'node:crypto';
import type { Libp2p } from '@libp2p/interface';
import { OPERATOR_PROTOCOL, OUTCOME } from '../../../protocol/admin/operator/orders.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { unlessCancelled } from '../../../protocol/core/ports/waiting.ts';
import { systemClock } from '../../platform/clock.ts';
import { createCallingNode } from '../joining/relays.ts';
import { callOnce } from '../network/single-calls.ts';
import type { OperatorTransport } from './link.ts';

/** Carries the operator's orders over libp2p. It opens no port. */
export async function openTransport(key: KeyObject): Promise<OperatorTransport> {
  const node = await createCallingNode(key);
  const closed = new AbortController();
  const lastDials = new Map<string, Promise<unknown>>();
  /** Dials a peer only after its previous dial. libp2p would give both the same connection, which takes only one call. */
  const dial: Libp2p['dial'] = (address, options) => {
    const peer = String(address).replace(/.*\/p2p\//, '');
    const next = () => node.dial(address, options);
    const dialed = (lastDials.get(peer) ?? Promise.resolve()).then(next, next);
    lastDials.set(peer, dialed);
    return unlessCancelled(dialed, options?.signal);
  };
  return {
    clock: systemClock,
    send(address, frames, timeoutMs) {
      const timeout = AbortSignal.timeout(timeoutMs);
      return callOnce({ dial }, address, {
        protocol: OPERATOR_PROTOCOL,
        frames,
        replyBytes: OUTCOME.maxBytes,
        signal: AbortSignal.any([timeout, closed.signal]),
      }).catch((error: unknown) => {
        if (error instanceof Error && error.name === 'UnsupportedProtocolError')
          throw new PresageError('PEER_INCOMPATIBLE', 'its release takes no calls of the operator');
        throw new PresageError('CLUSTER_UNREACHABLE', timeout.aborted ? 'no reply' : coded(error).message);
      });
    },
    async close() {
      closed.abort();
      await node.stop();
    },
  };
}
