import type { Connection, Libp2p, Stream } from '@libp2p/interface';
import { multiaddr } from '@multiformats/multiaddr';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { CALL, frameReader, frameWriter, REPLY } from './frames.ts';

/** Connections for one call and its reply, which machines without admission use. */

export interface SingleCall {
  readonly protocol: string;
  readonly frames: readonly Uint8Array[];
  readonly replyBytes: number;
  /** Ends the call, including its connection. */
  readonly signal: AbortSignal;
}

/** Calls a multiaddr over a new connection. Returns the reply, and the authenticated peer that sent it. */
export async function callOnce(
  node: Pick<Libp2p, 'dial'>,
  address: string,
  { protocol, frames, replyBytes, signal }: SingleCall,
): Promise<{ reply: Uint8Array; from: PopId }> {
  const connection = await node.dial(multiaddr(address), { signal, force: true });
  const abort = () => connection.abort(new PresageError('PEER_TIMEOUT'));
  signal.addEventListener('abort', abort);
  try {
    const stream = await connection.newStream(protocol, { signal });
    send(stream, CALL, frames);
    const reply = await receive(stream, replyBytes);
    return { reply, from: connection.remotePeer.toString() as PopId };
  } finally {
    await connection.close({ signal }).catch(abort);
    signal.removeEventListener('abort', abort);
  }
}

/** Answers one call per connection. The owner of `node` must limit the number and lifetime of connections. */
export async function answerOnce(
  node: Pick<Libp2p, 'handle'>,
  protocol: string,
  answer: (stream: Stream, from: PopId, connection: Connection) => Promise<Uint8Array>,
): Promise<void> {
  const served = new WeakSet<Connection>();
  await node.handle(protocol, async (stream, connection) => {
    if (served.has(connection)) return connection.abort(new PresageError('WIRE_SCHEMA', 'repeated call'));
    served.add(connection);
    send(stream, REPLY, [await answer(stream, connection.remotePeer.toString() as PopId, connection)]);
  });
}

function send(stream: Stream, kind: number, frames: readonly Uint8Array[]): void {
  const writer = frameWriter(stream, (error) => stream.abort(coded(error)));
  for (const frame of frames) writer.push(0, kind, frame);
}

/**
 * Resolves with the first frame of a stream. With `admit`, resolves with the second: `admit` gets the first, and returns
 * the limit of the second, or throws to have it skipped. Aborts the stream if a frame is too large, or another follows.
 */
export function receive(
  stream: Stream,
  maxBytes: number,
  admit?: (first: Uint8Array) => number,
): Promise<Uint8Array> {
  const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
  const limits = [maxBytes];
  let next = admit;
  let isRefused = false;
  const reader = frameReader({
    limit: () => limits.shift(),
    begin: () => !isRefused,
    end(_call, _kind, payload) {
      if (!next) return resolve(payload);
      try {
        limits.push(next(payload));
      } catch (error) {
        isRefused = true;
        limits.push(Number.POSITIVE_INFINITY);
        reject(error);
      }
      next = undefined;
    },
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
