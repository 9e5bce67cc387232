import { type IncomingMessage, request } from 'node:http';
import { isErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { Call, MethodName, Result } from './methods/methods.ts';
import { socketPath } from './socket.ts';

/** Larger responses are a defect of the daemon. */
const RESPONSE_BYTES_MAX = 256 << 20;
const TIMEOUT_MS = 30_000;

export interface RpcCallOptions {
  /** Time until the call fails with `ASK_TIMEOUT`, real ms; 30 s by default, plus the parameter `timeoutMs`. */
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

export interface RpcClient {
  /** Throws the error of the daemon, `RPC_UNREACHABLE` if no daemon runs, or `ASK_TIMEOUT`. */
  call<M extends MethodName>(method: M, params: Call<M>, options?: RpcCallOptions): Promise<Result<M>>;
  /** Returns the response to `GET path`, such as `/metrics`. */
  get(path: string, options?: RpcCallOptions): Promise<string>;
}

/** Creates a client for the daemon of a data directory. Each call opens a connection to its Unix socket. */
export function rpcClient(dataDir: string): RpcClient {
  const socket = socketPath(dataDir);
  return {
    async call(method, params, options = {}) {
      const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
      const timeoutMs = options.timeoutMs ?? TIMEOUT_MS + waitOf(params);
      return resultOf(method, await send(socket, '/rpc', body, dataDir, { ...options, timeoutMs }));
    },
    get: (path, options = {}) => send(socket, path, undefined, dataDir, options),
  };
}

const waitOf = (params: object): number =>
  'timeoutMs' in params && typeof params.timeoutMs === 'number' ? params.timeoutMs : 0;

/** Sends a GET request, or a POST request if there is a body. */
function send(
  socketPath: string,
  path: string,
  body: string | undefined,
  dataDir: string,
  options: RpcCallOptions,
): Promise<string> {
  const { promise, resolve, reject } = Promise.withResolvers<string>();
  const timeoutMs = options.timeoutMs ?? TIMEOUT_MS;
  const call = request({
    socketPath,
    path,
    method: body === undefined ? 'GET' : 'POST',
    headers: {
      host: 'localhost',
      ...(body !== undefined && {
        'content-type': 'application/json',
        'content-length': Buffer.byteLength(body),
      }),
    },
    ...(options.signal && { signal: options.signal }),
  });
  call.setTimeout(timeoutMs, () =>
    call.destroy(new PresageError('ASK_TIMEOUT', `the daemon did not respond within ${timeoutMs} ms`)),
  );
  call.on('error', (error) => reject(transportError(error, dataDir)));
  call.on('response', (response) => {
    read(response).then(resolve, (error: Error) => reject(transportError(error, dataDir)));
  });
  call.end(body);
  return promise;
}

async function read(response: IncomingMessage): Promise<string> {
  const parts: Buffer[] = [];
  let length = 0;
  for await (const part of response) {
    length += part.length;
    if (length > RESPONSE_BYTES_MAX) throw new PresageError('RPC_TOO_LARGE', 'the response is too large');
    parts.push(part);
  }
  return Buffer.concat(parts).toString('utf8');
}

function transportError(error: Error, dataDir: string): PresageError {
  if (error instanceof PresageError) return error;
  const { code } = error as NodeJS.ErrnoException;
  if (error.name === 'AbortError') return new PresageError('CANCELLED', undefined, {}, error);
  const why =
    code === 'ENOENT' || code === 'ECONNREFUSED'
      ? 'it is not running'
      : code === 'EACCES'
        ? 'the socket belongs to another user'
        : error.message;
  return new PresageError(
    'RPC_UNREACHABLE',
    `cannot connect to the daemon in ${dataDir}: ${why}`,
    { dataDir },
    error,
  );
}

/** A response: by JSON-RPC, or of the HTTP server if it rejected the request. */
interface Answer<M extends MethodName> {
  readonly result: Result<M>;
  readonly error?: {
    readonly message: string;
    readonly data: { readonly code: string; readonly remedy?: string };
  };
  readonly code?: string;
  readonly message?: string;
}

function resultOf<M extends MethodName>(method: M, text: string): Result<M> {
  let answer: Answer<M>;
  try {
    answer = JSON.parse(text);
  } catch (error) {
    throw new PresageError('INTERNAL', `${method}: the response of the daemon is not JSON`, {}, error);
  }
  const code = answer.error?.data.code ?? answer.code;
  if (code === undefined) return answer.result;
  throw new PresageError(isErrorCode(code) ? code : 'INTERNAL', answer.error?.message ?? answer.message, {
    remedy: answer.error?.data.remedy,
  });
}
