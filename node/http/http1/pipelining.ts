import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { FairQueue } from '../../platform/fair-queue.ts';
import type { HttpResponse } from '../messages/messages.ts';
import { WAITING_BYTES } from '../messages/served-connection.ts';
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

  get size(): number {
    return this.#queue.length;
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

/** Number of requests that wait for their turn in Node's server, by connection. */
const waiting = new WeakMap<Socket, number>();

export const waitingOn = (socket: Socket): number => waiting.get(socket) ?? 0;

/** Node stops reading a connection whose responses have buffered too much. It does not document how they report that. */
type Buffering = ServerResponse & { _onPendingData(bytes: number): void };

/**
 * Calls `start` for a pipelined request in Node's server once the earlier responses of its connection are complete. Node itself would
 * begin any number, and buffer all their bodies for a client that never reads.
 */
export function startInTurn(response: ServerResponse, start: () => void): void {
  const { socket } = response.req;
  const count = (change: number) => {
    waiting.set(socket, waitingOn(socket) + change);
    (response as Buffering)._onPendingData(change * WAITING_BYTES);
  };
  count(1);
  response.once('socket', () =>
    process.nextTick(() => {
      count(-1);
      if (!socket.destroyed) start();
    }),
  );
}
