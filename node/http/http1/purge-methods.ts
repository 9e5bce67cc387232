import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { connectPaced } from './paced-parser.ts';

/** The methods with which plugins purge Varnish and Symfony's cache. Node's parser knows only the first. */
export const PURGE_METHODS: ReadonlySet<string> = new Set([
  'PURGE',
  'BAN',
  'URIBAN',
  'PURGEKEYS',
  'PURGETAGS',
]);

const renamed = new WeakMap<Socket, string>();

/**
 * Lets `server` read a connection, starting with `bytes`. Its first request may have any of `PURGE_METHODS`: the parser
 * sees `PURGE`, and `restoreMethod` undoes that.
 */
export function feed(server: Server, socket: Socket, bytes: Buffer): void {
  const [method = ''] = bytes.toString('latin1', 0, 16).split(' ', 1);
  const isRenamed = PURGE_METHODS.has(method);
  if (isRenamed) renamed.set(socket, method);
  const parse = connectPaced(server, socket);
  parse(isRenamed ? Buffer.concat([Buffer.from('PURGE'), bytes.subarray(method.length)]) : bytes);
}

/** Also ends the connection after a purge, because the parser could not read a `BAN` that follows. */
export function restoreMethod(message: IncomingMessage, response: ServerResponse): void {
  if (message.method !== 'PURGE') return;
  message.method = renamed.get(message.socket) ?? 'PURGE';
  renamed.delete(message.socket);
  response.shouldKeepAlive = false;
}
