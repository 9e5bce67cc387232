import { randomUUID } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { existsSync, renameSync } from 'node:fs';
import { createServer, isIPv6 } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { KeptSocket } from '../config/listeners.ts';
import { type SocketAddress, type SocketCalls, socketCalls } from '../platform/socket-calls.ts';
import { clearSocket } from '../platform/unix-socket.ts';
import { isPortTaken } from './listen-error.ts';

/** The first descriptor that a service manager passes. */
const FIRST_FD = 3;
/** Node deletes the file of a Unix socket when it closes a descriptor, so the socket is bound under another name. */
const DRAFT = '~';
/** Ends the name of a stored socket that leaves IPv4 to another one. */
const IPV6_ONLY = '-ipv6';
/** Attempts to bind a port that systemd is about to release, and the pause between them, ms. */
const BIND = { attempts: 20, pauseMs: 50 };

/** The listeners that keep their sockets. */
export type Owner = 'http' | 'dns';
export type WantedSocket = SocketAddress & { readonly ipv6Only?: boolean };

interface Held extends KeptSocket {
  readonly address: WantedSocket;
  /** Undefined for the socket of a socket unit, which only systemd can close. */
  readonly owner: Owner | undefined;
}

/**
 * The listening sockets that systemd keeps open while the daemon restarts, so that connections wait instead of being
 * refused. They come from a socket unit, or from an earlier run that has put them into the file descriptor store.
 */
export class KeptSockets {
  readonly #calls: SocketCalls | undefined;
  /** The socket of the service manager, if it stores descriptors. */
  readonly #store: string | undefined;
  readonly #log: Log;
  readonly #held = new Set<Held>();
  readonly #used = new Set<Held>();

  private constructor(calls: SocketCalls | undefined, store: string | undefined, log: Log) {
    this.#calls = calls;
    this.#store = store;
    this.#log = log;
  }

  /** Takes the sockets that the environment names (`sd_listen_fds`). Without a service manager, it keeps nothing. */
  static async open(env: NodeJS.ProcessEnv, log: Log): Promise<KeptSockets> {
    const count = Number(env.LISTEN_PID) === process.pid ? Number(env.LISTEN_FDS ?? 0) : 0;
    const store = Number(env.FDSTORE) > 0 ? env.NOTIFY_SOCKET : undefined;
    const isManaged = count > 0 || store !== undefined;
    const calls = isManaged ? await socketCalls() : undefined;
    if (isManaged && !calls)
      log.warn('systemd cannot keep sockets open, because the package koffi is missing');
    const sockets = new KeptSockets(calls, store, log);
    const names = env.LISTEN_FDNAMES?.split(':') ?? [];
    for (let at = 0; at < count; at += 1) sockets.#inherit(FIRST_FD + at, names[at] ?? '');
    return sockets;
  }

  #inherit(fd: number, name: string): void {
    const bound = this.#calls?.addressOf(fd);
    if (!bound) return;
    const owner = (['http', 'dns'] as const).find((one) => name.startsWith(`presage-${one}-`));
    const address = owner && 'path' in bound ? { ...bound, path: bound.path.slice(0, -DRAFT.length) } : bound;
    const held = { fd, name, address: { ...address, ipv6Only: name.endsWith(IPV6_ONLY) }, owner };
    this.#held.add(held);
    if (owner && 'path' in address && !existsSync(address.path)) this.#release(held);
  }

  /** Whether the listeners have sockets that stay open after this process has ended. */
  get areInUse(): boolean {
    return this.#used.size > 0;
  }

  /**
   * Whether a kept socket occupies the port or path of an address, so that binding it would fail. With `error`, also
   * whether `take` would get past that failure.
   */
  occupies(address: SocketAddress, error?: unknown): boolean {
    const mends = (held: Held) =>
      !error || isPortTaken(error) || !held.owner || isSame(held.address, address);
    return [...this.#held].some((held) => sharePlace(held.address, address) && mends(held));
  }

  /**
   * Returns the socket for each address, or `undefined` where the listener must bind its own. Throws the system error
   * if one cannot be bound. Call `retain` once the listeners use them.
   */
  async take(owner: Owner, given: readonly WantedSocket[]): Promise<(KeptSocket | undefined)[]> {
    if (!this.#calls) return [];
    const wanted = await Promise.all(given.map(resolved));
    const free = new Set([...this.#held].filter((held) => (held.owner ?? owner) === owner));
    const claim = (suits: (held: Held) => boolean) => {
      const found = [...free].find(suits);
      if (found) free.delete(found);
      return found;
    };
    const exact = wanted.map((one) =>
      claim((held) => isSame(held.address, one) && (!held.owner || !held.address.ipv6Only === !one.ipv6Only)),
    );
    const taken: (Held | undefined)[] = [];
    for (const [at, one] of wanted.entries()) {
      // The operator has written the address of a socket unit, so its port is enough.
      const inherited = exact[at] ?? claim((held) => !held.owner && sharePlace(held.address, one));
      const inTheWay = [...free].filter((held) => !inherited && held.owner && sharePlace(held.address, one));
      for (const held of inTheWay) this.#release(held);
      taken.push(inherited ?? (await this.#bind(owner, one, inTheWay.length > 0 ? BIND.attempts : 1)));
    }
    for (const held of taken) if (held) this.#used.add(held);
    return taken.map((held) => held && { fd: held.fd, name: held.name });
  }

  /** Closes the stored sockets of an owner that it no longer listens on. Their connections would wait for ever. */
  retain(owner: Owner, sockets: readonly (KeptSocket | undefined)[]): void {
    for (const held of this.#held)
      if (held.owner === owner && !sockets.some((one) => one?.fd === held.fd)) this.#release(held);
  }

  /** Names the sockets of a socket unit that no listener has taken. */
  warnOfUnused(): void {
    for (const held of this.#held)
      if (!this.#used.has(held))
        this.#log.warn('a socket from systemd is not served: add it to http.listen or dns.listen', {
          ...held.address,
        });
  }

  async #bind(owner: Owner, address: WantedSocket, attempts: number): Promise<Held | undefined> {
    const [calls, store] = [this.#calls, this.#store];
    if (!calls || store === undefined || ('port' in address && address.port === 0)) return undefined;
    try {
      const name = `presage-${owner}-${randomUUID()}${address.ipv6Only ? IPV6_ONLY : ''}`;
      const held = { fd: await bind(address, calls), name, address, owner };
      this.#held.add(held);
      if (!calls.send(store, `FDSTORE=1\nFDPOLL=0\nFDNAME=${held.name}`, held.fd))
        this.#log.warn('systemd has not taken a socket, so a restart will refuse connections', {
          ...address,
        });
      return held;
    } catch (error) {
      if (attempts === 1 || !isPortTaken(error)) throw error;
      await pause(BIND.pauseMs);
      return this.#bind(owner, address, attempts - 1);
    }
  }

  #release(held: Held): void {
    if (!this.#held.delete(held)) return;
    this.#used.delete(held);
    if (this.#store !== undefined) this.#calls?.send(this.#store, `FDSTOREREMOVE=1\nFDNAME=${held.name}`);
    this.#calls?.stopListening(held.fd);
    this.#calls?.close(held.fd);
  }
}

const resolved = async (address: WantedSocket): Promise<WantedSocket> => {
  if ('path' in address) return address;
  const { address: host } = await lookup(address.host);
  return {
    ...address,
    host: isIPv6(host) ? (URL.parse(`http://[${host}]`)?.hostname.slice(1, -1) ?? host) : host,
  };
};

const placeOf = (address: SocketAddress) => ('path' in address ? address.path : address.port);
const hostOf = (address: SocketAddress) => ('host' in address ? address.host : '');
const sharePlace = (a: SocketAddress, b: SocketAddress) =>
  a.protocol === b.protocol && placeOf(a) === placeOf(b);
const isSame = (a: SocketAddress, b: SocketAddress) => sharePlace(a, b) && hostOf(a) === hostOf(b);

/** Lets Node bind a socket, and returns a descriptor on which nothing accepts or reads yet. */
async function bind(address: WantedSocket, calls: SocketCalls): Promise<number> {
  if ('path' in address) {
    for (const path of [address.path, address.path + DRAFT]) await clearSocket(path, 'CONFIG_INVALID');
  }
  const { ipv6Only = false } = address;
  const socket =
    'path' in address
      ? createServer().listen({ path: address.path + DRAFT, readableAll: true, writableAll: true })
      : address.protocol === 'tcp'
        ? createServer().listen({ host: address.host, port: address.port, ipv6Only })
        : createSocket(isIPv6(address.host) ? 'udp6' : 'udp4').bind(address.port, address.host);
  try {
    await once(socket, 'listening');
    if ('path' in address) renameSync(address.path + DRAFT, address.path);
    return calls.duplicate(descriptorIn(socket));
  } finally {
    socket.close();
  }
}

/** Node has no public way to the descriptor of a socket. */
function descriptorIn(socket: object): number {
  const state = Object.getOwnPropertySymbols(socket).find(
    ({ description }) => description === 'state symbol',
  );
  const handle = state ? Reflect.get(socket, state).handle : Reflect.get(socket, '_handle');
  return handle.fd;
}
