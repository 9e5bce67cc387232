import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';

const queues = new WeakMap<Socket, Set<ServerResponse>>();

/**
 * Makes the response to a pipelined request emit `close` with its connection. Node 22 does so only for the response
 * whose turn it is, so the fetches of all others would continue.
 */
export function closeWithConnection(response: ServerResponse): void {
  if (response.socket) return;
  const { socket } = response.req;
  const queue = queues.get(socket) ?? new Set();
  if (!queues.has(socket)) {
    queues.set(socket, queue);
    socket.once('close', () => {
      for (const queued of queue) queued.destroy().emit('close');
    });
  }
  queue.add(response);
  response.once('socket', () => queue.delete(response));
}
