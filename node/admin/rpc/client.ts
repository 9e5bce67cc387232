import { PresageError } from '../../../protocol/core/errors.ts';
import type { Call, MethodName, Result } from './methods/methods.ts';
import {
  type DaemonAddress,
  endpointOf,
  errorOf,
  fetchText,
  parseAnswer,
  type SentError,
  send,
} from './transport.ts';

const TIMEOUT_MS = 30_000;

export interface RpcCallOptions {
  /** Time until the call fails with `ASK_TIMEOUT`, real ms; 30 s by default, plus the parameter `timeoutMs`. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

export interface RpcCaller {
  /** Throws the error of the daemon, `RPC_UNREACHABLE` if no daemon runs, or `ASK_TIMEOUT`. */
  call<M extends MethodName>(method: M, params: Call<M>, options?: RpcCallOptions): Promise<Result<M>>;
}

export interface RpcClient extends RpcCaller {
  /** Returns the response to `GET path`, such as `/metrics`. */
  get(path: string, options?: RpcCallOptions): Promise<string>;
}

/** Sends a JSON-RPC request, and returns what `read` makes of the response. */
type Post = <T>(
  body: string,
  read: (response: string) => T,
  options: { timeoutMs: number; signal: AbortSignal | undefined },
) => Promise<T>;

/** Creates a client that sends its requests with `post`. */
export const clientOver = (post: Post): RpcCaller => ({
  call: async (method, params, { timeoutMs = TIMEOUT_MS + waitOf(params), signal } = {}) =>
    post(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }), (text) => resultOf(method, text), {
      timeoutMs,
      signal,
    }),
});

/** Creates a client for a daemon, or for that of a data directory. */
export function rpcClient(daemon: DaemonAddress | string): RpcClient {
  const endpoint = endpointOf(typeof daemon === 'string' ? { dataDir: daemon } : daemon);
  const headers = { 'content-type': 'application/json' };
  return {
    ...clientOver(async (body, read, options) =>
      read(await send(endpoint, { method: 'POST', path: '/rpc', headers, body, ...options })),
    ),
    get: (path, { timeoutMs = TIMEOUT_MS, signal } = {}) => fetchText(endpoint, { path, timeoutMs, signal }),
  };
}

const waitOf = (params: object = {}): number =>
  'timeoutMs' in params && typeof params.timeoutMs === 'number' ? params.timeoutMs : 0;

interface Answer<M extends MethodName> {
  readonly result: Result<M>;
  readonly error: { readonly message: string; readonly data: Omit<SentError, 'message'> };
}

function resultOf<M extends MethodName>(method: M, text: string): Result<M> {
  const { result, error } = parseAnswer<Answer<M>>(text);
  if (error) throw errorOf({ ...error.data, message: error.message });
  if (result === undefined)
    throw new PresageError('INTERNAL', `${method}: the response of the daemon is not JSON-RPC`);
  return result;
}
