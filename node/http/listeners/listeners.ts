import type { Socket } from 'node:net';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { ListenerSpec } from '../../config/listeners.ts';
import { NodeServer, type NodeServerDeps } from '../http1/node-server.ts';
import type { ServedConnection } from '../messages/served-connection.ts';
import { declareTimeouts } from '../messages/timeouts.ts';
import type { EdgeTls } from '../tls/certificates.ts';
import { type AcceptorDeps, Acceptors } from './acceptors.ts';
import { Connections, type ConnectionsDeps } from './connections.ts';
import { FastPath, type FastPathDeps } from './fast-path.ts';
import { type Handshake, type HandshakeDeps, tlsHandshake } from './handshake.ts';
import { ProxyHeaders } from './proxy-protocol.ts';
import { Retirement } from './retirement.ts';

const REFUSE: Handshake = (socket) => socket.destroy();

export interface ListenerOptions {
  /** Idle timeout of client connections, real ms. */
  readonly clientTimeoutMs: number;
  readonly maxConnections: number;
}

export type ListenerDeps = ConnectionsDeps &
  NodeServerDeps &
  Omit<FastPathDeps, 'slowPath'> &
  Pick<AcceptorDeps, 'isAlone'>;

/** Addresses and certificates, as plain data that can be sent to a thread. */
export interface ListenerPlan {
  readonly listeners: readonly ListenerSpec[];
  /** Without certificates, secure listeners close each connection. */
  readonly tls: EdgeTls | undefined;
  /** Whether other threads may listen on the same TCP ports. */
  readonly reusePort?: boolean;
}

export interface ThreadState {
  readonly running: boolean;
  readonly connections: number;
  /** Requests that the thread answered itself, and those that it passed to the main thread. */
  readonly hits: number;
  readonly relayed: number;
  readonly restarts: number;
  /** Share of time that the thread has been busy lately, 0 … 1. */
  readonly busy: number;
}

/** The `Listeners` of this thread, or those of several worker threads. */
export interface ListenerGroup extends Pick<Listeners, 'plan' | 'apply' | 'retire' | 'close'> {
  /** Mean of `ThreadState.busy`. */
  readonly busy?: number;
  unfinished(): number | Promise<number>;
  /** Counts the latest hits of the threads, and returns their states. */
  threads?(): Promise<ThreadState[]>;
}

/**
 * Takes client connections through their stages: accept, PROXY header, limits, TLS, HTTP. All addresses share the
 * stages after the first, so a connection does not depend on the listener or the certificate that it began with.
 */
export class Listeners {
  readonly #acceptors: Acceptors;
  readonly #proxyHeaders: ProxyHeaders;
  readonly #connections: Connections;
  readonly #retirement: Retirement;
  readonly #fastPath: FastPath;
  readonly #slowPath: NodeServer;
  readonly #handshakeDeps: HandshakeDeps;
  /** By accepted socket; absent during the TLS handshake. */
  readonly #served = new WeakMap<Socket, ServedConnection>();
  #handshake = REFUSE;
  #plan: ListenerPlan = { listeners: [], tls: undefined };

  constructor({ clientTimeoutMs, maxConnections }: ListenerOptions, deps: ListenerDeps) {
    this.#acceptors = new Acceptors({
      isAlone: deps.isAlone,
      accept: (socket, secure) => this.#proxyHeaders.read(socket, () => this.#admit(socket, secure)),
      failed: (error) => deps.metrics.count('errors_total', { code: codeOf(error) }),
    });
    this.#proxyHeaders = new ProxyHeaders(maxConnections, deps);
    this.#connections = new Connections(maxConnections, deps);
    this.#retirement = new Retirement(this.#connections, deps.clock);
    this.#slowPath = new NodeServer(clientTimeoutMs, deps);
    this.#fastPath = new FastPath(clientTimeoutMs, { ...deps, slowPath: this.#slowPath });
    this.#handshakeDeps = {
      timeout: declareTimeouts(deps.metrics, clientTimeoutMs).head,
      established: (socket, accepted) => this.#serve(socket, accepted),
    };
  }

  get plan(): ListenerPlan {
    return this.#plan;
  }

  /**
   * Replaces the addresses and certificates for new connections, and returns the addresses as bound. If that fails,
   * throws and keeps the previous ones. Calls must not overlap.
   */
  async apply(plan: ListenerPlan): Promise<ListenerSpec[]> {
    const previous = this.#handshake;
    // Set the handshake first, because a new listener may accept a connection before the others are bound.
    this.#handshake = plan.tls ? tlsHandshake(plan.tls, this.#handshakeDeps) : REFUSE;
    try {
      const bound = await this.#acceptors.replace(plan.listeners, plan.reusePort);
      this.#plan = plan;
      return bound;
    } catch (error) {
      this.#handshake = previous;
      throw error;
    }
  }

  /** Asks the connected clients to reconnect: by GOAWAY, or by `Connection: close` in their next response. */
  retire(): void {
    this.#retirement.begin();
    for (const { socket } of this.#connections.all()) this.#served.get(socket)?.retire();
  }

  /** Returns the number of retired connections with a response in progress. */
  unfinished(): number {
    return this.#retirement.unfinished();
  }

  /** Stops listening, and gives responses `graceMs` to finish. Calls `onCut` before it aborts the remaining ones. */
  async close(graceMs = 0, onCut: (connections: number) => void = () => undefined): Promise<void> {
    await this.#acceptors.replace([]);
    this.#proxyHeaders.close();
    this.retire();
    await this.#retirement.closeWithin(graceMs, onCut);
    this.#slowPath.close();
  }

  #admit(socket: Socket, secure: boolean): void {
    const serve = () => (secure ? this.#handshake(socket) : this.#serve(socket, socket));
    this.#connections.add(socket, () => this.#served.get(socket), serve);
  }

  #serve(socket: Socket, accepted: Socket): void {
    const connection = this.#fastPath.serve(socket);
    this.#served.set(accepted, connection);
    if (this.#retirement.includes(accepted)) connection.retire();
  }
}
