import type { Connection, Libp2p, Stream } from '@libp2p/interface';
import { multiaddr } from '@multiformats/multiaddr';
import { coded, type ErrorCode, PresageError } from '../../protocol/errors.ts';
import type { PopId } from '../../protocol/ids.ts';
import {
  JOIN_PROTOCOL,
  JOIN_REPLY,
  type JoinCall,
  type JoinRelay,
  type JoinReply,
} from '../../protocol/joining/relay.ts';
import type { Clock } from '../../protocol/ports/clock.ts';
import { decode, encode } from '../../protocol/wire/codec.ts';
import { CALL, frameReader, frameWriter, REPLY } from './frames.ts';

/** Timeout of a call, including its connection, real ms. */
export const JOIN_CALL_MS = 10_000;

/** Answers one call per connection. The owner of `node` must limit the number and lifetime of connections. */
export async function serveJoinCalls(
  node: Pick<Libp2p, 'handle'>,
  relay: JoinRelay,
  deps: { readonly clock: Clock; readonly refused?: (code: ErrorCode) => void },
): Promise<void> {
  const served = new WeakSet<Connection>();
  const answer = async (stream: Stream, from: PopId): Promise<JoinReply> => {
    try {
      return relay.receive(from, await receive(stream, relay.maxBytes(from)), deps.clock.now());
    } catch (thrown) {
      const { code, message } = coded(thrown, 'JOIN_REQUEST');
      deps.refused?.(code);
      return ['refused', message.slice(0, 200)];
    }
  };
  await node.handle(JOIN_PROTOCOL, async (stream, connection) => {
    if (served.has(connection)) return connection.abort(new PresageError('JOIN_REQUEST', 'repeated call'));
    served.add(connection);
    send(stream, REPLY, await answer(stream, connection.remotePeer.toString() as PopId));
  });
}

/** Calls the relay at a multiaddr over a new connection. */
export async function callRelay(
  node: Pick<Libp2p, 'dial'>,
  address: string,
  call: JoinCall,
): Promise<JoinReply> {
  const signal = AbortSignal.timeout(JOIN_CALL_MS);
  const connection = await node.dial(multiaddr(address), { signal, force: true });
  const abort = () => connection.abort(new PresageError('PEER_TIMEOUT'));
  signal.addEventListener('abort', abort);
  try {
    const stream = await connection.newStream(JOIN_PROTOCOL, { signal });
    send(stream, CALL, call);
    return decode(await receive(stream, JOIN_REPLY.maxBytes), JOIN_REPLY);
  } finally {
    await connection.close({ signal }).catch(abort);
    signal.removeEventListener('abort', abort);
  }
}

function send(stream: Stream, kind: number, message: JoinCall | JoinReply): void {
  frameWriter(stream, (error) => stream.abort(coded(error))).push(0, kind, encode(message));
}

/** Resolves with the first frame of a stream. Aborts the stream if the frame is too large, or another one follows. */
function receive(stream: Stream, maxBytes: number): Promise<Uint8Array> {
  const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
  let frames = 0;
  const reader = frameReader({
    limit: () => (++frames === 1 ? maxBytes : undefined),
    begin: () => true,
    end: (_call, _kind, payload) => resolve(payload),
  });
  stream.addEventListener('message', ({ data }) => {
    try {
      reader.push(data);
    } catch (error) {
      reject(error);
      stream.abort(coded(error));
    }
  });
  const closed = () => reject(new PresageError('WIRE_TRUNCATED', 'the connection was closed'));
  if (stream.status === 'open') stream.addEventListener('close', closed);
  else closed();
  return promise;
}
