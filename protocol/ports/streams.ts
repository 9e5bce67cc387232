import type { PopId } from '../ids.ts';
import type { Codec } from '../wire/codec.ts';

/** A protocol of unary calls: one request frame, one reply frame. Declared beside its messages, and nowhere else. */
export interface StreamProtocol<Request = unknown, Reply = unknown> {
  /** Label in metrics. */
  readonly name: string;
  /** libp2p protocol id with the version. */
  readonly id: string;
  /** Maximum concurrent calls of one peer. */
  readonly concurrency: number;
  readonly request: Codec<Request>;
  readonly reply: Codec<Reply>;
}

export const streamProtocol = <Request, Reply>(
  protocol: StreamProtocol<Request, Reply>,
): StreamProtocol<Request, Reply> => protocol;

export interface CallOptions {
  /** Real ms until the call fails with `PEER_TIMEOUT`. */
  readonly deadlineMs: number;
  readonly signal?: AbortSignal;
}

/** Answers a call. `signal` is aborted when the caller cancels it or disconnects. */
export type CallHandler<Request, Reply> = (
  from: PopId,
  request: Request,
  signal: AbortSignal,
) => Promise<Reply>;

/**
 * Unary calls to admitted peers. Throws `PEER_UNKNOWN`, `PEER_TIMEOUT`, `PEER_BUSY`, `PEER_REFUSED` or `WIRE_*`.
 */
export interface Streams {
  call<Request, Reply>(
    peer: PopId,
    protocol: StreamProtocol<Request, Reply>,
    request: Request,
    options: CallOptions,
  ): Promise<Reply>;
  /** One handler per protocol. A `PresageError` that it throws reaches the caller as `PEER_REFUSED` with its code. */
  handle<Request, Reply>(
    protocol: StreamProtocol<Request, Reply>,
    handler: CallHandler<Request, Reply>,
  ): void;
}

/** Calls with encoded messages, which a network implements. */
export interface ByteStreams {
  call(peer: PopId, protocol: StreamProtocol, request: Uint8Array, options: CallOptions): Promise<Uint8Array>;
  handle(protocol: StreamProtocol, handler: CallHandler<Uint8Array, Uint8Array>): void;
}

/** Encodes and checks the messages of all calls, over any network. */
export const typedStreams = (network: ByteStreams): Streams => ({
  async call(peer, protocol, request, options) {
    return protocol.reply.decode(
      await network.call(peer, protocol, protocol.request.encode(request), options),
    );
  },
  handle: (protocol, handler) =>
    network.handle(protocol, async (from, request, signal) =>
      protocol.reply.encode(await handler(from, protocol.request.decode(request), signal)),
    ),
});
