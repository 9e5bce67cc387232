import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { FairQueue } from '../../platform/fair-queue.ts';
import type { HttpResponse } from '../messages/messages.ts';
import { signInOn } from '../messages/sign-in.ts';
import { QueuedResponse } from './queued-response.ts';

/** Maximum number of requests that are served before their turn, on one connection and in one thread. */
const AHEAD_MAX = { connection: 32, thread: 128 };

/** Returns the places for the pipelines of one thread. Each holds back at most one piece of a body. */
export const pipelinePlaces = (): FairQueue => new FairQueue(AHEAD_MAX.thread);

/** The responses of one connection that wait for an earlier one. */
export class Pipeline {
  readonly #places: FairQueue;
  readonly #network: string;
  readonly #queue: { readonly target: string; readonly response: QueuedResponse; release(): void }[] = [];

  constructor(socket: Socket, places: FairQueue, network: string) {
    this.#places = places;
    this.#network = network;
    socket.once('close', () => {
      for (const { response, release } of this.#queue.splice(0)) {
        release();
        response.destroy();
      }
    });
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** Returns `undefined` if the request must wait for its turn. Two for one target could block each other's body. */
  add(target: string, direct: HttpResponse): QueuedResponse | undefined {
    if (this.#queue.length >= AHEAD_MAX.connection || this.#queue.some((queued) => queued.target === target))
      return undefined;
    const place = this.#places.take(this.#network);
    if (!place) return undefined;
    const response = new QueuedResponse(direct);
    this.#queue.push({ target, response, release: place.release });
    return response;
  }

  /** Removes the response whose turn has come. */
  shift(): { readonly target: string; readonly response: QueuedResponse } | undefined {
    const next = this.#queue.shift();
    next?.release();
    return next;
  }
}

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

/** Calls `start` for a request in Node's server. Those of a sign-in take turns, because they share an origin connection. */
export function startInTurn(response: ServerResponse, start: () => void): void {
  const { socket } = response.req;
  const waits =
    !response.socket && signInOn(socket) && (queues.get(socket)?.size ?? 0) <= AHEAD_MAX.connection;
  if (waits) response.once('socket', () => process.nextTick(start));
  else start();
}
