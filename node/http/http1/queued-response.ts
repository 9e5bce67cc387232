import { EventEmitter } from 'node:events';
import type { HttpResponse } from '../messages/messages.ts';
import type { Transit } from '../messages/transit.ts';

/**
 * The response to a pipelined request that is served before its turn. It holds back what is written, and asks its
 * writer to wait after the first piece.
 */
export class QueuedResponse extends EventEmitter implements HttpResponse {
  isQueued = true;
  readonly #response: HttpResponse;
  #held: (() => void)[] = [];
  #isDestroyed = false;

  /** @param response must not send its head before the first write */
  constructor(response: HttpResponse) {
    super();
    this.#response = response;
  }

  get headersSent(): boolean {
    return this.#response.headersSent;
  }
  get destroyed(): boolean {
    return this.#isDestroyed || this.#response.destroyed;
  }
  get writableFinished(): boolean {
    return this.#response.writableFinished;
  }
  get writableNeedDrain(): boolean {
    return this.isQueued ? this.#held.length > 0 : this.#response.writableNeedDrain;
  }
  get shouldKeepAlive(): boolean {
    return this.#response.shouldKeepAlive;
  }
  set shouldKeepAlive(value: boolean) {
    this.#response.shouldKeepAlive = value;
  }

  /** Sends what was held back. Call it when all earlier responses are complete. */
  takeTurn(): void {
    this.isQueued = false;
    if (this.#isDestroyed) {
      this.#response.destroy();
      return;
    }
    this.#response.on('drain', () => this.emit('drain'));
    this.#response.on('close', () => this.emit('close'));
    for (const send of this.#held.splice(0)) send();
    this.emit('drain');
  }

  writeProcessing(): void {
    if (!this.isQueued) this.#response.writeProcessing();
  }

  writeEarlyHints(hints: Record<string, string | string[]>): void {
    if (!this.isQueued) this.#response.writeEarlyHints(hints);
  }

  writeHead(status: number, fields: string[]): this {
    this.#response.writeHead(status, fields);
    return this;
  }

  write(bytes: Uint8Array): boolean {
    if (!this.isQueued) return this.#response.write(bytes);
    this.#hold(() => this.#response.write(bytes));
    return false;
  }

  get takesExtents(): boolean {
    return !this.isQueued && this.#response.takesExtents === true;
  }

  writeExtent(transit: Transit): void {
    this.#response.writeExtent?.(transit);
  }

  addTrailers(trailers: Record<string, string | string[]>): void {
    this.#response.addTrailers(trailers);
  }

  end(body?: Uint8Array | string): void {
    if (this.isQueued) this.#hold(() => this.#response.end(body));
    else this.#response.end(body);
  }

  /** The connection is closed only after the earlier responses. */
  destroy(): void {
    if (!this.isQueued) this.#response.destroy();
    else if (!this.#isDestroyed) {
      this.#isDestroyed = true;
      this.#held = [];
      process.nextTick(() => this.emit('close'));
    }
  }

  #hold(send: () => void): void {
    if (!this.#isDestroyed) this.#held.push(send);
  }
}
