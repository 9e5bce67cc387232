import { MessageChannel, type MessagePort } from 'node:worker_threads';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { Extent, type Piece } from '../../../protocol/core/ports/extents.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { BodyLinks, LinkReceiver, LinkSender } from '../../../protocol/core/ports/transfers.ts';
import { PARENT_PROTOCOL } from '../../../protocol/replication/parent-messages.ts';
import { adopt, pooledCopy, takeIdle } from '../../platform/piece-pool.ts';
import type { FromEnds, Outgoing, Payload, SendResult, ToEnds } from './link-ends.ts';

// Body links carry the long bodies of a parent between two transfer threads. On libp2p, the main threads of both PoPs
// would encrypt and copy each byte.
//
// With its first request to a parent, a child connects to that PoP's transfer port (`GET /bodies/LINK`), and keeps the
// connection. Once that is open, the child names it in its calls. The parent then ends the parts of a long response on
// libp2p with the notice `link`, and sends all further ones here, in order. Call, head, window and end stay on libp2p.
//
// - Without a link, as with a closed port, all parts travel on libp2p.
// - If a link breaks, its responses continue from their next source, as after the failure of a parent.
// - A link carries only what the parent has granted to that child in a call.

const AS_REPLIES = { protocol: PARENT_PROTOCOL.name, direction: 'replies' };

/** The main thread's interface to the ends of the links, which are in the transfer thread. */
export class ThreadBodyLinks implements BodyLinks {
  readonly #metrics: Metrics;
  readonly #receivers = new Map<number, LinkReceiver>();
  readonly #children = new Map<PopId, number>();
  readonly #sending = new Map<number, (result: SendResult) => void>();
  #port: MessagePort | undefined;
  #turn = 0;

  constructor(metrics: Metrics) {
    this.#metrics = metrics;
  }

  /** Returns the port for a new thread. */
  attach(): MessagePort {
    const { port1, port2 } = new MessageChannel();
    this.#port = port1.on('message', (message: FromEnds) => this.#receive(message));
    port1.unref();
    return port2;
  }

  /** Ends all links. Call it only when the thread has exited, and so reads no lent file any more. */
  detach(): void {
    this.#port?.close();
    this.#port = undefined;
    this.#children.clear();
    for (const turn of this.#sending.keys()) this.#receive(['sent', turn, 'closed']);
    for (const link of this.#receivers.keys()) this.#receive(['closed', link]);
  }

  open(parent: PopId, link: number, receiver: LinkReceiver): () => void {
    this.#receivers.set(link, receiver);
    if (this.#port) this.#post(['open', link, parent]);
    else queueMicrotask(() => this.#receive(['closed', link]));
    return () => {
      this.#post(['close', link]);
      this.#receive(['closed', link]);
    };
  }

  senderOf(child: PopId, link: number, response: number): LinkSender | undefined {
    if (this.#children.get(child) !== link) return undefined;
    const send = (kind: Outgoing, payload: Payload) =>
      new Promise<SendResult>((done) => {
        if (!this.#port) return done('closed');
        this.#sending.set(++this.#turn, done);
        const message: ToEnds = ['send', this.#turn, child, link, response, kind, payload];
        this.#post(message, 'buffer' in payload ? payload.buffer : undefined);
      });
    const sendCopy = async (kind: Outgoing, bytes: readonly Uint8Array[]) => {
      const { buffer, length } = pooledCopy(bytes);
      return sentBytes(await send(kind, { buffer, length }));
    };
    /** Returns the number of bytes that were sent, which on a slow link are only the first ones. */
    const sendStart = async (kind: Outgoing, piece: Piece): Promise<number> => {
      if (!(piece instanceof Extent)) return sendCopy(kind, [piece]);
      const { file, position, length } = piece;
      const sent = sentBytes(await send(kind, { ...file.lend(), position, length }));
      if (sent > 0) return sent;
      for await (const bytes of piece.bytes()) await sendAll(kind, bytes);
      return length;
    };
    const sendAll = async (kind: Outgoing, piece: Piece): Promise<void> => {
      for (let at = 0; at < piece.length;) at += await sendStart(kind, piece.subarray(at, piece.length));
    };
    return {
      part: (bytes) => sendCopy('part', bytes).then(ignore, ignore),
      piece: (piece, mayCompress) => sendAll(mayCompress ? 'compressible' : 'piece', piece),
    };
  }

  #receive(message: FromEnds): void {
    switch (message[0]) {
      case 'child':
        if (message[2] === undefined) this.#children.delete(message[1]);
        else this.#children.set(message[1], message[2]);
        break;
      case 'sent':
        this.#sending.get(message[1])?.(message[2]);
        this.#sending.delete(message[1]);
        break;
      case 'opened':
        this.#receivers.get(message[1])?.opened();
        break;
      case 'closed':
        this.#receivers.get(message[1])?.closed();
        this.#receivers.delete(message[1]);
        break;
      default: {
        const [kind, link, response, buffer, length] = message;
        const spare = takeIdle(buffer.byteLength);
        this.#post(['taken', link, spare], spare);
        this.#metrics.count('peer_bytes_total', AS_REPLIES, length);
        this.#receivers.get(link)?.received(response, { kind, bytes: adopt(buffer, length) });
      }
    }
  }

  #post(message: ToEnds, buffer?: ArrayBuffer): void {
    this.#port?.postMessage(message, buffer ? [buffer] : []);
  }
}

/** Throws if the link has closed. */
function sentBytes(result: SendResult): number {
  if (result === 'closed') throw new PresageError('TRANSFER_UNREACHABLE', 'the body link has closed');
  return result;
}

const ignore = (): void => undefined;
