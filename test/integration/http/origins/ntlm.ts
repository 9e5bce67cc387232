import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Client } from 'undici';
import { onTestFinished } from 'vitest';

/** An origin that authenticates connections. The token `hello` gets a challenge, and the next token names the user. */
export function ntlmOrigin() {
  const challenged = new WeakSet<Socket>();
  const users = new Map<Socket, string>();
  /** Returns the user of a request, or else the value of WWW-Authenticate. */
  function judge(
    socket: Socket,
    authorization: string | undefined,
  ): { user: string } | { challenge: string } {
    const [scheme, token] = authorization?.split(' ') ?? [];
    if (token === 'hello') {
      challenged.add(socket);
      return { challenge: `${scheme} challenge` };
    }
    if (token && challenged.delete(socket)) {
      users.set(socket, token);
      socket.once('close', () => users.delete(socket));
    }
    const user = users.get(socket);
    return user ? { user } : { challenge: 'Negotiate, NTLM' };
  }
  const handler = (request: IncomingMessage, response: ServerResponse): void => {
    const result = judge(request.socket, request.headers.authorization);
    const fields = { 'cache-control': 'public, max-age=60', 'content-location': request.url };
    if ('user' in result)
      response.writeHead(200, { ...fields, 'content-length': result.user.length }).end(result.user);
    else if (request.url === '/open') response.writeHead(200, fields).end('guest');
    else response.writeHead(401, { 'www-authenticate': result.challenge, 'content-length': 2 }).end('no');
  };
  return { handler, judge, users };
}

type More = { method?: string; body?: string; headers?: Record<string, string> };

/** Sends requests on one connection. They resolve to the body of a 200, or else to the status. */
export function visitor(to: string | Client, options: Client.Options = {}) {
  const client = typeof to === 'string' ? new Client(to, { allowH2: false, ...options }) : to;
  onTestFinished(() => client.destroy());
  async function ask(path: string, more: More = {}): Promise<string | number> {
    const { statusCode, body } = await client.request({ method: 'GET', path, reset: false, ...more });
    const text = await body.text();
    return statusCode === 200 ? text : statusCode;
  }
  const leg = (authorization: string, more: More = {}) =>
    ask('/inbox', { ...more, headers: { ...more.headers, authorization } });
  async function signIn(user: string, more: More = {}, scheme = 'NTLM'): Promise<string | number> {
    await leg(`${scheme} hello`, more);
    return leg(`${scheme} ${user}`, more);
  }
  return { ask, leg, signIn, leave: () => client.destroy() };
}
