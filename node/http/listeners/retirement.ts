import type { Socket } from 'node:net';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { type Connection, type Connections, isIdle } from './connections.ts';

/** Time for which an idle connection stays open at shutdown, real ms. A request may already be on its way. */
const LINGER_MS = 250;

/** Tracks the connections that end after their next response, because the PoP is drained or stopping. */
export class Retirement {
  readonly #connections: Connections;
  readonly #clock: Clock;
  readonly #retired = new WeakSet<Socket>();

  constructor(connections: Connections, clock: Clock) {
    this.#connections = connections;
    this.#clock = clock;
  }

  /** Retires the connections that are open now. */
  begin(): void {
    for (const { socket } of this.#connections.all()) this.#retired.add(socket);
  }

  includes(socket: Socket): boolean {
    return this.#retired.has(socket);
  }

  /** Returns the number of retired connections with a response in progress. */
  unfinished(): number {
    return this.#connections.all().filter((one) => this.includes(one.socket) && !isQuiet(one)).length;
  }

  /** Closes connections as they become idle, and all after `graceMs`. The caller must have stopped accepting. */
  async closeWithin(graceMs: number, onCut: (connections: number) => void): Promise<void> {
    let cancelSweep: (() => void) | undefined;
    const sweep = (quietBefore: readonly Connection[]) => {
      for (const { socket } of quietBefore.filter(isQuiet)) socket.destroy();
      const quiet = this.#connections.all().filter(isQuiet);
      cancelSweep = this.#clock.after(LINGER_MS, () => sweep(quiet));
    };
    sweep([]);
    const cancelCut = this.#clock.after(graceMs, () => {
      const cut = this.unfinished();
      if (cut > 0) onCut(cut);
      for (const { socket } of this.#connections.all()) socket.destroy();
    });
    await Promise.all(this.#connections.all().map(closed));
    cancelSweep?.();
    cancelCut();
  }
}

/** The end of a complete response may still wait in the socket's buffer. */
const isQuiet = (connection: Connection): boolean =>
  isIdle(connection) && connection.socket.writableLength === 0;

const closed = ({ socket }: Connection) => new Promise((resolve) => socket.once('close', resolve));
