import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { SlotClaim } from '../../platform/fair-queue.ts';
import { ABANDONED, type Requester } from '../admission/quotas.ts';
import { Cancellation, type Signal } from '../messages/cancellation.ts';
import { type StreamingBody, WINDOW_BYTES } from './streaming-body.ts';

/** Time for a small body to arrive after its last client has left, real ms. Cancelling it costs a connection. */
const GRACE_MS = 500;

/** The clients, peers and background tasks that wait for one fill. Cancels the fetch when the last one leaves. */
export class Waiters {
  /** Aborts when a client joins, whose request must not wait in the queue of background requests. */
  readonly unawaited = new Cancellation();
  readonly leader: Requester;
  readonly #clock: Clock;
  readonly #cancellation = new Cancellation();
  /** Each requester with the listener on its signal. */
  readonly #waiting = new Map<Requester, () => void>();
  /** Whether another network than the leader's has joined. */
  #isShared = false;
  #claim: SlotClaim | undefined;
  #arriving: { readonly body: StreamingBody; readonly length: number | undefined } | undefined;
  #isRetained = false;

  constructor(clock: Clock, leader: Requester) {
    this.#clock = clock;
    this.leader = leader;
    this.add(leader);
  }

  get signal(): Signal {
    return this.#cancellation;
  }

  add(requester: Requester): void {
    const { network, signal } = requester;
    const leave = this.#waiting.get(requester) ?? (() => this.remove(requester));
    this.#waiting.set(requester, leave);
    // A network that has used up its share must not delay others by being the first to request a resource.
    this.#claim?.share(network);
    this.#isShared ||= network !== this.leader.network;
    if (signal?.aborted) leave();
    else if (!this.#isRetained) signal?.addEventListener('abort', leave);
  }

  /** Reports that the origin request has to wait for a connection. */
  queued(claim: SlotClaim): void {
    this.#claim = claim;
    for (const { network } of this.#waiting.keys()) claim.share(network);
  }

  /** Reports that the response head has arrived. */
  streaming(body: StreamingBody, length: number | undefined): void {
    this.#arriving = { body, length };
  }

  /** See `Requester.received`. */
  received(bytes: number): Promise<void> | undefined {
    return this.leader.received?.(bytes, this.#isShared);
  }

  /** Prevents the cancellation from now on. */
  retain(): void {
    this.#isRetained = true;
    // A request outlives the fills of its slices, and its signal would keep all their bodies in memory.
    for (const [{ signal }, leave] of this.#waiting) signal?.removeEventListener('abort', leave);
  }

  remove(requester: Requester): void {
    const leave = this.#waiting.get(requester);
    if (leave) requester.signal?.removeEventListener('abort', leave);
    this.#waiting.delete(requester);
    if (this.#isNeeded()) return;
    const cancel = () => {
      if (!this.#isNeeded()) this.#cancellation.abort(ABANDONED);
    };
    if (this.#arriving && (this.#arriving.length ?? this.#arriving.body.length) <= WINDOW_BYTES)
      this.#clock.after(GRACE_MS, cancel);
    else cancel();
  }

  /** Cancels the fill if only its leader waits, so that no request can join it any more. Returns whether it did. */
  abandonIfAlone(): boolean {
    if (this.#waiting.size > 1) return false;
    this.#cancellation.abort(ABANDONED);
    return true;
  }

  #isNeeded(): boolean {
    const arriving = this.#arriving;
    const hasMost = arriving?.length !== undefined && 2 * arriving.body.length > arriving.length;
    return this.#isRetained || this.#waiting.size > 0 || hasMost;
  }
}
