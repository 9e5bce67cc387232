import type { Api } from '../api.ts';

const TOKEN = 'token';
const TIMEOUT_MS = 20_000;

/** An error that the daemon has reported. */
export class RpcError extends Error {
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}

/** Keeps the token until the tab is closed. */
export const setToken = (token: string): void => sessionStorage.setItem(TOKEN, token);
export const hasToken = (): boolean => sessionStorage.getItem(TOKEN) !== null;

/** Calls the daemon. Throws an `RpcError`, or the error of `fetch` if the daemon does not respond. */
export async function call<M extends keyof Api>(
  method: M,
  params: Api[M]['params'],
): Promise<Api[M]['result']> {
  // `fetch` would throw on pasted text that is not valid in a header.
  const token = encodeURI(sessionStorage.getItem(TOKEN) ?? '');
  const response = await fetch('/rpc', {
    method: 'POST',
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  const body = await response.json();
  if (!response.ok) throw new RpcError(body.code, body.message);
  if (body.error) throw new RpcError(body.error.data.code, body.error.message);
  return body.result;
}
