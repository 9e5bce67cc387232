import { codeOf, PresageError } from '../../../../protocol/core/errors.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import {
  SHIELD_HOLD_MS,
  SHIELD_PIECE_BYTES,
  type ShieldedHead,
  type ShieldedPiece,
} from '../../../../protocol/replication/shield.ts';
import { Cancellation, type Signal } from '../../messages/cancellation.ts';
import type { OriginResponse } from '../../origins/origin.ts';

/** Time without a call after which a response is given up, real ms. Its client may read slowly. */
const IDLE_MS = 120_000;

/** A response on its way from the origin to another PoP. It is read at most one piece ahead of that PoP's calls. */
export class CarriedResponse {
  readonly #clock: Clock;
  readonly #pauseMs: number;
  readonly #closed: () => void;
  readonly #cancellation = new Cancellation();
  #head: ShieldedHead | undefined;
  #pieces: Buffer[] = [];
  #length = 0;
  #end: ShieldedPiece['end'];
  #isClosed = false;
  #sent = 0;
  /** The reply to the last call. Calls are answered in turn. */
  #last: Promise<unknown> = Promise.resolve();
  #arrived: (() => void) | undefined;
  #taken: (() => void) | undefined;
  #cancelIdle: (() => void) | undefined;

  constructor(
    fetch: (signal: Signal) => Promise<OriginResponse>,
    clock: Clock,
    pauseMs: number,
    closed: () => void,
  ) {
    this.#clock = clock;
    this.#pauseMs = pauseMs;
    this.#closed = closed;
    void this.#receive(fetch(this.#cancellation))
      .catch(codeOf)
      .then((end) => {
        this.#end = end;
        this.#arrived?.();
      });
  }

  next(): Promise<ShieldedPiece | undefined> {
    const until = this.#clock.monotonic() + SHIELD_HOLD_MS;
    this.#cancelIdle?.();
    this.#cancelIdle = this.#clock.after(IDLE_MS, () => this.close());
    const reply = this.#last.then(() => this.#gather(until)).then(() => this.#take());
    this.#last = reply;
    return reply;
  }

  close(): undefined {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#cancelIdle?.();
    this.#closed();
    if (this.#end === undefined) this.#cancellation.abort(new PresageError('CANCELLED'));
    this.#taken?.();
    this.#arrived?.();
  }

  /** Returns the trailers. */
  async #receive(fetching: Promise<OriginResponse>): Promise<ShieldedPiece['end']> {
    const { status, headers, length, framed, body, trailers } = await fetching;
    this.#head = { status, headers: headers.filter(([name]) => name !== 'content-length'), length, framed };
    this.#arrived?.();
    for await (const piece of body) {
      this.#pieces.push(piece);
      this.#length += piece.length;
      this.#arrived?.();
      while (this.#length >= SHIELD_PIECE_BYTES && !this.#isClosed)
        await new Promise<void>((resolve) => {
          this.#taken = resolve;
        });
      if (this.#isClosed) return 'CANCELLED';
    }
    return trailers();
  }

  /** Waits for a whole piece, because a further call costs a round trip. A pause of the origin ends the wait. */
  async #gather(until: number): Promise<void> {
    while (!this.#isClosed && this.#end === undefined && this.#length < SHIELD_PIECE_BYTES) {
      const leftMs = Math.max(0, until - this.#clock.monotonic());
      const hasNews = this.#head !== undefined || this.#length > 0;
      const { promise, resolve } = Promise.withResolvers<boolean>();
      const cancel = this.#clock.after(hasNews ? Math.min(leftMs, this.#pauseMs) : leftMs, () =>
        resolve(false),
      );
      this.#arrived = () => resolve(leftMs > 0);
      if (!(await promise.finally(cancel))) return;
    }
  }

  #take(): ShieldedPiece | undefined {
    if (this.#isClosed) return undefined;
    const all = Buffer.concat(this.#pieces);
    const rest = all.subarray(SHIELD_PIECE_BYTES);
    const end = rest.length === 0 ? this.#end : undefined;
    const piece = { number: this.#sent, head: this.#head, bytes: all.subarray(0, SHIELD_PIECE_BYTES), end };
    this.#sent += 1;
    this.#head = undefined;
    this.#pieces = [rest];
    this.#length = rest.length;
    this.#taken?.();
    if (end !== undefined) this.close();
    return piece;
  }
}
