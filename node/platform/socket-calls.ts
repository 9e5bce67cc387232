import { endianness } from 'node:os';
import { PresageError } from '../../protocol/core/errors.ts';
import type { KeptSocket } from '../config/listeners.ts';
import { libcFunction } from './libc.ts';

// Node can listen on a descriptor, but cannot inspect or duplicate one, accept from it at will, or send it to a program of another kind.

const AF = { unix: 1, ipv4: 2, ipv6: 10 };
const SOL_SOCKET = 1;
const SO_TYPE = 3;
const SOCK_DGRAM = 2;
const SOCK_CLOEXEC = 0o2000000;
const SOCK_NONBLOCK = 0o4000;
const SCM_RIGHTS = 1;
const F_DUPFD_CLOEXEC = 1030;
const SHUT_RD = 0;
/** Size of `struct sockaddr_un`, the largest address. */
const ADDRESS_BYTES = 110;

/** Connections that may wait for a busy thread, or for a restart. The system caps this at `net.core.somaxconn`. */
export const LISTEN_BACKLOG = 65_535;

export type SocketAddress = { readonly protocol: 'tcp' | 'udp' } & (
  | { readonly host: string; readonly port: number }
  | { readonly path: string }
);

export interface SocketCalls {
  /** Returns another descriptor of the same socket. Throws `STORE_IO`. */
  duplicate(fd: number): number;
  /** Returns `undefined` if the descriptor is no socket of IP or Unix. */
  addressOf(fd: number): SocketAddress | undefined;
  /** Returns the descriptor of a connection that waits at a listening socket, or `undefined` if it can accept none. */
  accept(fd: number): number | undefined;
  /** Makes a TCP socket stop listening, in all processes that have it. */
  stopListening(fd: number): void;
  close(fd: number): void;
  /** Sends a datagram to a Unix socket, whose name starts with `@` if it is abstract. Returns whether it could. */
  send(path: string, text: string, fd?: number): boolean;
}

let loading: Promise<SocketCalls | undefined> | undefined;

/** Returns `undefined` without the optional package koffi, and on systems other than 64-bit, little-endian Linux. */
export function socketCalls(): Promise<SocketCalls | undefined> {
  loading ??= load();
  return loading;
}

/** Returns a descriptor for one listener, which may close it. */
export async function descriptorOf({ fd }: KeptSocket): Promise<number> {
  const calls = await socketCalls();
  if (!calls) throw new PresageError('INTERNAL', 'a socket is kept, but the C library is not available');
  return calls.duplicate(fd);
}

async function load(): Promise<SocketCalls | undefined> {
  const [fcntl, getsockname, getsockopt, shutdown, close, socket, sendmsg, accept4] = await Promise.all(
    [
      'int fcntl(int, int, int)',
      'int getsockname(int, void *, void *)',
      'int getsockopt(int, int, int, void *, void *)',
      'int shutdown(int, int)',
      'int close(int)',
      'int socket(int, int, int)',
      'long sendmsg(int, const msghdr *, int)',
      'int accept4(int, void *, void *, int)',
    ].map(libcFunction),
  );
  if (!fcntl || !getsockname || !getsockopt || !shutdown || !close || !socket || !sendmsg || !accept4)
    return undefined;
  if (endianness() !== 'LE' || !process.arch.endsWith('64')) return undefined;
  return {
    duplicate(fd) {
      const copy = Number(fcntl(fd, F_DUPFD_CLOEXEC, 3));
      if (copy < 0)
        throw new PresageError(
          'STORE_IO',
          'a listening socket cannot be duplicated: raise the limit of open files',
        );
      return copy;
    },
    addressOf(fd) {
      const [address, type] = [Buffer.alloc(ADDRESS_BYTES + 1), new Int32Array(1)];
      if (getsockname(fd, address, Int32Array.of(ADDRESS_BYTES)) !== 0) return undefined;
      getsockopt(fd, SOL_SOCKET, SO_TYPE, type, Int32Array.of(4));
      return decodeAddress(address, type[0] === SOCK_DGRAM ? 'udp' : 'tcp');
    },
    accept(fd) {
      const accepted = Number(accept4(fd, null, null, SOCK_NONBLOCK | SOCK_CLOEXEC));
      return accepted < 0 ? undefined : accepted;
    },
    stopListening: (fd) => void shutdown(fd, SHUT_RD),
    close: (fd) => void close(fd),
    send(path, text, fd) {
      const name = Buffer.from(`${String.fromCharCode(AF.unix)}\0${path.replace(/^@/, '\0')}`);
      const payload = Buffer.from(text);
      // `struct cmsghdr` with one descriptor: its length (8 bytes), level, type and data, then padding.
      const control = Int32Array.of(20, 0, SOL_SOCKET, SCM_RIGHTS, fd ?? 0, 0);
      const sender = socket(AF.unix, SOCK_DGRAM | SOCK_CLOEXEC, 0);
      const message = {
        name,
        nameLength: name.length,
        pieces: { base: payload, length: payload.length },
        pieceCount: 1,
        control,
        controlLength: fd === undefined ? 0 : control.byteLength,
        flags: 0,
      };
      const sent = Number(sendmsg(sender, message, 0));
      close(sender);
      return sent >= 0;
    },
  };
}

function decodeAddress(address: Buffer, protocol: SocketAddress['protocol']): SocketAddress | undefined {
  const family = address.readUInt16LE();
  if (family === AF.unix) return { protocol, path: address.toString('utf8', 2, address.indexOf(0, 2)) };
  const port = address.readUInt16BE(2);
  if (family === AF.ipv4) return { protocol, port, host: address.subarray(4, 8).join('.') };
  if (family !== AF.ipv6) return undefined;
  const groups = address.toString('hex', 8, 24).replace(/.{4}(?!$)/g, '$&:');
  return { protocol, port, host: new URL(`http://[${groups}]`).hostname.slice(1, -1) };
}
