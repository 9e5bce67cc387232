import { PresageError } from '../errors.ts';
import type { PopId } from '../ids.ts';
import type { Codec } from '../wire/codec.ts';
import { type Versioned, versionsOf } from './versions.ts';

/** A protocol of calls: one request frame, one reply frame. Declared beside its messages, and nowhere else. */
export interface StreamProtocol<Request = unknown, Reply = unknown>
  extends Versioned<StreamProtocol<Request, Reply>> {
  /** Label in metrics. */
  readonly name: string;
  /** libp2p protocol id with the version. */
  readonly id: string;
  /** Maximum concurrent calls of one peer. */
  readonly concurrency: number;
  /** Set if parts of up to this size may precede the reply, bytes. They arrive in order. */
  readonly partBytes?: number;
  readonly request: Codec<Request>;
  readonly reply: Codec<Reply>;
}

export const streamProtocol = <Request, Reply>(
  protocol: StreamProtocol<Request, Reply>,
): StreamProtocol<Request, Reply> => protocol;

export interface CallOptions {
  /** Real ms until the call fails with `PEER_TIMEOUT`, including the time to connect. */
  readonly deadlineMs: number;
  readonly signal?: AbortSignal;
  /** Whether the request also goes to the peer's other connections, which may lead to a clone. One reply counts. */
  readonly everyMachine?: boolean;
  /** Receives the parts before the reply. It must not throw. */
  readonly onPart?: (bytes: Uint8Array) => void;
}

/** Sends some bytes as one part. Resolves when the connection has taken them, or has failed. */
export type SendPart = (bytes: readonly Uint8Array[]) => Promise<void>;

/** Answers a call. `signal` is aborted when the caller cancels it or disconnects. */
export type CallHandler<Request, Reply> = (
  from: PopId,
  request: Request,
  signal: AbortSignal,
  send: SendPart,
) => Promise<Reply>;

/**
 * Calls to admitted peers, in the newest version of the protocol that both speak. Throws `PEER_UNKNOWN`,
 * `PEER_TIMEOUT`, `PEER_BUSY`, `PEER_REFUSED`, `PEER_INCOMPATIBLE` or `WIRE_*`.
 */
export interface Streams {
  call<Request, Reply>(
    peer: PopId,
    protocol: StreamProtocol<Request, Reply>,
    request: Request,
    options: CallOptions,
  ): Promise<Reply>;
  /** Whether a peer speaks a protocol that the previous release lacks. False if it has never been connected. */
  speaks(peer: PopId, protocol: StreamProtocol): boolean;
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

/** What a network knows about the releases of its peers. */
export interface Negotiation {
  /**
   * Connects to a peer if necessary. Returns the part of `deadlineMs` that is left. Throws `PEER_UNKNOWN`,
   * `PEER_TIMEOUT` or `CANCELLED`.
   */
  connect(peer: PopId, options: CallOptions): Promise<number>;
  speaks(peer: PopId, id: string): boolean;
}

const SAME_RELEASE: Negotiation = {
  connect: async (_peer, { deadlineMs }) => deadlineMs,
  speaks: () => true,
};

/** Encodes and checks the messages of all calls, over any network. */
export function typedStreams(network: ByteStreams, negotiation: Negotiation = SAME_RELEASE): Streams {
  const versionFor = <Request, Reply>(
    peer: PopId,
    protocol: StreamProtocol<Request, Reply>,
  ): StreamProtocol<Request, Reply> | undefined =>
    versionsOf(protocol).find(({ id }) => negotiation.speaks(peer, id));
  return {
    async call(peer, protocol, request, options) {
      // With a single version, there is nothing to choose, and the network refuses a peer that lacks it.
      const deadlineMs = protocol.older ? await negotiation.connect(peer, options) : options.deadlineMs;
      const version = protocol.older ? versionFor(peer, protocol) : protocol;
      if (!version) throw new PresageError('PEER_INCOMPATIBLE', `the peer does not speak ${protocol.id}`);
      const encoded = version.request.encode(request);
      return version.reply.decode(await network.call(peer, version, encoded, { ...options, deadlineMs }));
    },
    speaks: (peer, protocol) => versionFor(peer, protocol) !== undefined,
    handle(protocol, handler) {
      for (const version of versionsOf(protocol)) {
        network.handle(version, async (from, request, signal, send) =>
          version.reply.encode(await handler(from, version.request.decode(request), signal, send)),
        );
      }
    },
  };
}
