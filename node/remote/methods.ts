import type { IncomingMessage, Server } from 'node:http';
import type { Socket } from 'node:net';

/** The methods with which plugins purge Varnish and Symfony's cache. Node's parser knows only the first. */
export const PURGE_METHODS: ReadonlySet<string> = new Set([
  'PURGE',
  'BAN',
  'URIBAN',
  'PURGEKEYS',
  'PURGETAGS',
]);

/**
 * Lets `server` read the connection, starting with `bytes`. Its first request may have any of `PURGE_METHODS`: the
 * parser sees `PURGE`, and `restoreMethod` undoes that.
 */
export function feed(server: Server, socket: Socket, bytes: Buffer): void {
  const [method = ''] = bytes.toString('latin1', 0, 16).split(' ', 1);
  const isRenamed = PURGE_METHODS.has(method);
  if (isRenamed) renamed.set(socket, method);
  server.emit('connection', socket);
  socket.emit(
    'data',
    isRenamed ? Buffer.concat([Buffer.from('PURGE'), bytes.subarray(method.length)]) : bytes,
  );
}

export function restoreMethod(message: IncomingMessage): void {
  const method = renamed.get(message.socket);
  if (method === undefined) return;
  renamed.delete(message.socket);
  message.method = method;
}

const renamed = new WeakMap<Socket, string>();
