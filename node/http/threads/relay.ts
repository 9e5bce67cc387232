import { codeOf } from '../../../protocol/core/errors.ts';
import type { Key16, ResourceKey } from '../../../protocol/core/ids.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import { leftGarbage } from '../../platform/garbage.ts';
import type { AdmissionVerdict } from '../admission/admission.ts';
import type { ClientChannel, Delivery } from '../delivery/delivery.ts';
import { drained } from '../delivery/writing.ts';
import type { BegunFile, HttpRequest } from '../messages/messages.ts';
import { ChannelStream } from './channel-stream.ts';
import { declineExtent, writeLentExtent } from './lent-extents.ts';
import { Link, type LinkEnd, type LinkFrame } from './link.ts';
import type { ThreadCache } from './thread-cache.ts';

/** A request that the main thread is answering. */
interface Relayed extends ClientChannel {
  readonly connection: ChannelStream;
}

/** Passes the requests that a thread cannot answer to the main thread, and writes its responses to the clients. */
export class Relay {
  /** Number of relayed requests. The owner may reset it. */
  requests = 0;
  readonly #delivery: Delivery;
  readonly #link: Link;
  readonly #metrics: Metrics;
  readonly #connections = new WeakMap<object, ChannelStream>();
  #lastChannel = 0;

  constructor(end: LinkEnd, metrics: Metrics, delivery: Delivery, copies: ThreadCache) {
    this.#delivery = delivery;
    this.#metrics = metrics;
    this.#link = new Link(end, (frame) => {
      if (frame[0] === 'copy') copies.add(frame[2]);
      else if (frame[0] === 'site') copies.addSite(frame[2]);
      // The client has left before its body was needed.
      else if (frame[0] === 'read') this.#link.send(['close', frame[2]]);
      else if (frame[0] === 'extent') declineExtent(this.#link, frame[1]);
    });
  }

  /** See `Link.backlog`. */
  get backlog(): number {
    return this.#link.backlog;
  }

  forward({ message, response, stopwatch }: ClientChannel, begun?: BegunFile): void {
    if (response.destroyed || message.socket.destroyed) return;
    const verdict = message.received as AdmissionVerdict | undefined;
    // Release the limits, because the main thread admits the request again and counts it then.
    if (verdict?.kind === 'admitted' && !begun) verdict.request.limits?.release();
    this.#send({ message, response, stopwatch, connection: this.#connectionOf(message) }, begun);
  }

  /** See `Publisher.check`. */
  async check(key16: Key16): Promise<void> {
    const channel = ++this.#lastChannel;
    this.#link.send(['check', channel, key16]);
    await new Promise((resolve) => this.#link.channels.set(channel, resolve));
    this.#link.channels.delete(channel);
  }

  /** See `ReplicaIndex.retain`. */
  retain(file: ResourceKey): () => void {
    const channel = ++this.#lastChannel;
    this.#link.send(['retain', channel, file]);
    return () => this.#link.send(['close', channel]);
  }

  /** Returns the stream that represents the connection in the main thread. It has bytes only in a tunnel. */
  #connectionOf({ socket }: HttpRequest): ChannelStream {
    const known = this.#connections.get(socket);
    if (known) return known;
    const connection = new ChannelStream(this.#link, ++this.#lastChannel).setMaxListeners(0);
    this.#connections.set(socket, connection);
    this.#link.send(['connection', connection.channel, socket.remoteAddress, socket.encrypted === true]);
    socket.once('close', () => connection.destroySoon());
    connection.once('close', () => socket.destroySoon()).pipe(socket);
    return connection;
  }

  #send(relayed: Relayed, begun?: BegunFile): void {
    const { message, response, stopwatch, connection } = relayed;
    const { method, url, rawHeaders, httpVersion, httpVersionMajor, upgrade = false } = message;
    const channel = ++this.#lastChannel;
    this.requests += 1;
    this.#link.channels.set(channel, (frame) => {
      try {
        this.#apply(frame, relayed);
      } catch (error) {
        // Hints are optional, so those that Node rejects must not fail the request.
        if (frame[0] === 'hints') return;
        this.#metrics.count('edge_cut_total', { code: codeOf(error) });
        this.#link.close(channel);
        response.destroy();
      }
    });
    response.once('close', () => this.#link.close(channel));
    const request = {
      method,
      url,
      rawHeaders,
      httpVersion,
      httpVersionMajor,
      upgrade,
      begun,
      arrival: stopwatch.arrival,
      connection: connection.channel,
      complete: message.complete || message.readableEnded,
      shouldKeepAlive: response.shouldKeepAlive,
      isQueued: response.isQueued === true,
      endAfterHeaders: message.stream?.endAfterHeaders,
    };
    this.#link.send(['request', channel, request]);
    if (request.isQueued) response.once('drain', () => this.#link.send(['drain', channel]));
    if (!upgrade) return;
    // Pipe a keep-alive connection only after the main thread's 101. Until then, it could carry another request.
    if (response.shouldKeepAlive) this.#pipeOnceSwitched(relayed);
    else message.socket.pipe(connection);
  }

  #pipeOnceSwitched({ message, response, connection }: Relayed): void {
    const pipe = () => message.socket.pipe(connection);
    connection.once('data', pipe);
    response.once('close', () => connection.off('data', pipe));
  }

  #apply(frame: LinkFrame, relayed: Relayed): void {
    const { response } = relayed;
    const channel = frame[1];
    switch (frame[0]) {
      case 'read':
        this.#sendBody(frame[2], relayed);
        return;
      case 'continue':
        response.writeContinue?.();
        return;
      case 'processing':
        response.writeProcessing();
        return;
      case 'hints':
        response.writeEarlyHints(frame[2]);
        return;
      case 'head':
        response.shouldKeepAlive &&= frame[4];
        response.writeHead(frame[2], frame[3]);
        return;
      case 'data':
        response.write(frame[2]);
        leftGarbage(frame[2].length);
        return;
      case 'extent':
        void writeLentExtent(this.#link, [channel, response], frame[2], this.#delivery.patience);
        return;
      case 'wait':
        void drained(response, this.#delivery.patience).then(
          () => response.destroyed || this.#link.send(['drain', channel]),
        );
        return;
      case 'trailers':
        response.addTrailers(frame[2]);
        return;
      case 'end':
        this.#link.channels.delete(channel);
        response.end(frame[2]);
        leftGarbage(frame[2]?.length ?? 0);
        return;
      case 'close':
        this.#link.channels.delete(channel);
        // Destroy after this tick, at whose end Node writes, so that the client gets the bytes before the abort.
        setImmediate(() => response.destroy());
    }
  }

  #sendBody(channel: number, { message, connection }: Relayed): void {
    const body = new ChannelStream(this.#link, channel);
    const abort = () => body.destroy();
    connection.once('close', abort);
    body.once('close', () => connection.off('close', abort));
    if (message.pipe) message.pipe(body);
    else body.end();
  }
}
