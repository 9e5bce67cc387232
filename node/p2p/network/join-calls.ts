import type { Libp2p } from '@libp2p/interface';
import {
  JOIN_PROTOCOL,
  JOIN_REPLY,
  type JoinCall,
  type JoinRelay,
  type JoinReply,
} from '../../../protocol/cluster/joining/relay.ts';
import { coded, type ErrorCode } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { decode, encode } from '../../../protocol/core/wire/codec.ts';
import { answerOnce, callOnce, receive } from './single-calls.ts';

/** Timeout of a call, including its connection, real ms. */
export const JOIN_CALL_MS = 10_000;

/** Answers one call per connection. The owner of `node` must limit the number and lifetime of connections. */
export function serveJoinCalls(
  node: Pick<Libp2p, 'handle'>,
  relay: JoinRelay,
  deps: { readonly clock: Clock; readonly refused?: (code: ErrorCode) => void },
): Promise<void> {
  return answerOnce(node, JOIN_PROTOCOL, async (stream, from) => {
    try {
      return encode(relay.receive(from, await receive(stream, relay.maxBytes(from)), deps.clock.now()));
    } catch (thrown) {
      const { code, message } = coded(thrown, 'JOIN_REQUEST');
      deps.refused?.(code);
      return encode(['refused', message.slice(0, 200)] satisfies JoinReply);
    }
  });
}

/** Calls the relay at a multiaddr over a new connection. */
export async function callRelay(
  node: Pick<Libp2p, 'dial'>,
  address: string,
  call: JoinCall,
): Promise<JoinReply> {
  const { reply } = await callOnce(node, address, {
    protocol: JOIN_PROTOCOL,
    frames: [encode(call)],
    replyBytes: JOIN_REPLY.maxBytes,
    signal: AbortSignal.timeout(JOIN_CALL_MS),
  });
  return decode(reply, JOIN_REPLY);
}
