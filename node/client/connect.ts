import { rpcClient } from '../admin/rpc/client.ts';
import type { DaemonAddress } from '../admin/rpc/transport.ts';
import { type DaemonEvent, type EventOptions, type EventType, followEvents } from './events.ts';
import type { Call, MethodName, Result } from './methods.ts';

export type { DaemonAddress };

export interface CallOptions {
  /** Time until the call fails with `ASK_TIMEOUT`, ms; 30 s by default, plus the parameter `timeoutMs`. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

export interface Client {
  /** Calls an RPC method. Throws a `PresageError`: that of the daemon, `RPC_UNREACHABLE`, `ASK_TIMEOUT` or `CANCELLED`. */
  call<M extends MethodName>(method: M, params: Call<M>, options?: CallOptions): Promise<Result<M>>;
  /** Resolves once the daemon sends its events. They continue after a lost connection, until `break` or `signal`. */
  events<T extends EventType = EventType>(
    options?: EventOptions<T>,
  ): Promise<AsyncGenerator<DaemonEvent<T>, void>>;
}

/** Returns a client for the daemon on this machine. It connects with each call, and need not be closed. */
export function connect(daemon: DaemonAddress): Client {
  return { call: rpcClient(daemon).call, events: (options) => followEvents(daemon, options) };
}
