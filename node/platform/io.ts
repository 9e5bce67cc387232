import type { LookupAddress } from 'node:dns';
import { lookup } from 'node:dns/promises';
import { connect, type Socket } from 'node:net';
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from 'node:tls';

export interface Timer {
  /** Starts the delay again, also after the timer has fired. It allocates nothing, so each read may call it. */
  refresh(): void;
  /** Lets the process exit before the timer fires. */
  unref(): Timer;
}

/** The event loop as code beside a socket needs it. A `Clock` can neither restart a timer nor wait for pending reads. */
export interface EventLoop {
  /** Monotonic ms. */
  now(): number;
  timer(delayMs: number, run: () => void): Timer;
  /** Cancels a timer for good. */
  cancel(timer: Timer | undefined): void;
  /** Calls `run` after the event loop has read its sockets. */
  immediate(run: () => void): void;
}

/** All that outgoing connections need from the machine. */
export interface Io extends EventLoop {
  lookup(host: string): Promise<LookupAddress[]>;
  connect(address: string, port: number): Socket;
  /** Starts TLS on a connection. */
  secure(options: ConnectionOptions & { readonly socket: Socket }): TLSSocket;
}

export const systemIo: Io = {
  now: () => performance.now(),
  timer: (delayMs, run) => setTimeout(run, delayMs),
  cancel: (timer) => clearTimeout(timer as NodeJS.Timeout | undefined),
  immediate: (run) => void setImmediate(run),
  lookup: (host) => lookup(host, { all: true }),
  connect: (host, port) => connect({ host, port }),
  secure: (options) => connectTls(options),
};
