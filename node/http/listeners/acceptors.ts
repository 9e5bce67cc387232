import { once } from 'node:events';
import {
  type AddressInfo,
  createServer,
  type ListenOptions,
  type Server,
  Socket,
  type SocketConstructorOpts,
} from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { isIpv6Only, type KeptSocket, type ListenerSpec } from '../../config/listeners.ts';
import { descriptorOf, LISTEN_BACKLOG, type SocketCalls, socketCalls } from '../../platform/socket-calls.ts';
import { limitUnsentBytes } from '../../platform/tcp-options.ts';
import { clearSocket } from '../../platform/unix-socket.ts';
import { setRemoteAddress } from './proxy-protocol.ts';

/** Stands for the clients of Unix sockets in quotas, logs and `http.trusted`. */
const LOCAL_ADDRESS = '127.0.0.1';

/**
 * Connections that a listener accepts in one turn of the event loop. libuv accepts only one, however long turns take, so
 * with turns of 20 ms the 51st client of each second would wait in the backlog for ever longer.
 *
 * A PoP with peers stays at one. With eight, a cluster in a deep shortage pulls less from peers, and more from the origin.
 */
const TURN_CONNECTIONS = 8;

type Options = ListenOptions & { readonly kept: KeptSocket | undefined };

interface Acceptor {
  readonly options: Options;
  readonly server: Server;
  secure: boolean;
}

export interface AcceptorDeps {
  /** Whether the PoP has no peers. Only the main thread knows that, and only its turns get long. */
  readonly isAlone?: (() => boolean) | undefined;
  readonly accept: (socket: Socket, secure: boolean) => void;
  /** Reports a connection that could not be accepted, for example for lack of file descriptors. */
  readonly failed: (error: Error) => void;
}

/** The listening sockets. Closing one does not affect the connections that it has accepted. */
export class Acceptors {
  readonly #deps: AcceptorDeps;
  #open: readonly Acceptor[] = [];
  #calls: SocketCalls | undefined;

  constructor(deps: AcceptorDeps) {
    this.#deps = deps;
  }

  /**
   * Listens on exactly these addresses, and returns them as bound. Sockets whose address remains stay open. If an
   * address cannot be bound, restores the previous state and throws the system error. Calls must not overlap.
   */
  async replace(specs: readonly ListenerSpec[], reusePort = false): Promise<ListenerSpec[]> {
    this.#calls ??= await socketCalls();
    const removed = new Set(this.#open);
    const next = specs.map((spec) => {
      const options = listenOptions(spec, specs, reusePort);
      const acceptor =
        [...removed].find((open) => matches(open, options, spec.secure)) ??
        this.#create(options, spec.secure);
      removed.delete(acceptor);
      return { acceptor, spec };
    });
    const acceptors = next.map(({ acceptor }) => acceptor);
    await exchange(
      [...removed],
      acceptors.filter(({ server }) => !server.listening),
    );
    for (const { acceptor, spec } of next) acceptor.secure = spec.secure;
    this.#open = acceptors;
    return acceptors.map(boundSpec);
  }

  #create(options: Options, secure: boolean): Acceptor {
    // Nagle's algorithm would delay streamed responses by 40 ms.
    // A connection that waits for memory must not be read.
    const server = createServer({ noDelay: true, pauseOnConnect: true });
    const acceptor = { options, server, secure };
    const accept = (socket: Socket) => {
      if (options.path !== undefined) setRemoteAddress(socket, LOCAL_ADDRESS);
      this.#deps.accept(socket, acceptor.secure);
    };
    server.on('connection', (first) => {
      accept(first);
      for (let count = 1; count < TURN_CONNECTIONS && this.#deps.isAlone?.(); count++) {
        const next = this.#waitingAt(server);
        if (!next) break;
        accept(next);
      }
    });
    server.on('error', (error) => {
      if (server.listening) this.#deps.failed(error);
    });
    return acceptor;
  }

  /** Accepts a connection as `server` would. Leaves a failure to that, which meets it in the next turn. */
  #waitingAt(server: Server): Socket | undefined {
    const { _handle: listening } = server as { _handle?: { readonly fd: number } | null };
    const fd = listening ? this.#calls?.accept(listening.fd) : undefined;
    if (fd === undefined) return undefined;
    return new Socket({ fd, pauseOnCreate: true } as SocketConstructorOpts).setNoDelay();
  }
}

function listenOptions(spec: ListenerSpec, all: readonly ListenerSpec[], reusePort: boolean): Options {
  const { kept } = spec;
  // Like a loopback port, the socket is open to all users. The permissions of its directory can restrict it.
  if ('path' in spec) return { path: spec.path, readableAll: true, writableAll: true, kept };
  return { host: spec.host, port: spec.port, ipv6Only: isIpv6Only(spec, all), reusePort, kept };
}

/** Whether an open socket can stay. With port 0, only the scheme tells the listeners of one host apart. */
const matches = (open: Acceptor, options: Options, secure: boolean): boolean =>
  isDeepStrictEqual(open.options, options) && (options.port !== 0 || open.secure === secure);

/** Opens `added` and closes `removed`, or does neither. */
async function exchange(removed: readonly Acceptor[], added: readonly Acceptor[]): Promise<void> {
  // Bind a reused port last, after its old socket has closed. A wildcard and a specific address cannot share it.
  const ports = new Set(removed.map(boundSpec).flatMap((spec) => ('port' in spec ? spec.port : [])));
  const moved = added.filter(({ options }) => ports.has(options.port ?? 0));
  try {
    for (const acceptor of added) if (!moved.includes(acceptor)) await listen(acceptor);
    for (const { server } of removed) server.close();
    for (const acceptor of moved) await listen(acceptor);
  } catch (error) {
    for (const { server } of added) server.close();
    await Promise.all(removed.filter(({ server }) => !server.listening).map(listen));
    throw error;
  }
}

async function listen({ server, options }: Acceptor): Promise<void> {
  const { kept, ...address } = options;
  if (!kept && options.path !== undefined) await clearSocket(options.path, 'CONFIG_INVALID');
  if (kept) server.listen({ fd: await descriptorOf(kept) }, LISTEN_BACKLOG);
  else server.listen({ ...address, backlog: LISTEN_BACKLOG });
  await once(server, 'listening');
  if (options.path === undefined) await limitUnsentBytes(server);
}

function boundSpec({ server, options: { path }, secure }: Acceptor): ListenerSpec {
  if (path !== undefined) return { path, secure };
  const { address: host, port } = server.address() as AddressInfo;
  return { host, port, secure };
}
