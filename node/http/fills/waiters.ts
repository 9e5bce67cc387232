import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { SlotClaim } from '../../platform/fair-queue.ts';
import { ABANDONED, type Requester } from '../admission/quotas.ts';
import { Cancellation, type Signal } from '../messages/cancellation.ts';
import type { Attendance } from '../messages/origin-call.ts';
import type { End } from '../proxy/endless.ts';
import { EAGER_BYTES_MAX, type StreamingBody, WINDOW_BYTES } from './streaming-body.ts';

/** Time for a small body to arrive after its last client has left, real ms. Cancelling it costs a connection. */
const GRACE_MS = 500;
/** Maximum time for which a body is fetched without a client, real ms. A head has the timeout of its request. */
const UNATTENDED_MS = 60_000;

/** The body of a fill, from its head on. */
interface Arriving {
  readonly body: StreamingBody;
  readonly length: number | undefined;
  readonly end: End;
  /** Size up to which it is worth finishing without a client, bytes. */
  readonly worthBytes: number;
  /** Monotonic ms. */
  readonly since: number;
}

/**
 * The clients, peers and background tasks that wait for one fill. Cancels the fetch when the last one leaves, unless the
 * origin is already working on it. Otherwise a page that takes longer than clients wait would never be stored.
 */
export class Waiters implements Attendance {
  readonly deserted = new Cancellation();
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
  #arriving: Arriving | undefined;
  #isRetained = false;
  #isSent = false;
  readonly #takePlace: () => SlotClaim | undefined;
  /** Set while the fill goes on without a client. */
  #place: SlotClaim | undefined;
  #cancelReview: (() => void) | undefined;

  /** `takePlace` returns a place among the fills without a client, if this one may have it. */
  constructor(clock: Clock, leader: Requester, takePlace: () => SlotClaim | undefined) {
    this.#takePlace = takePlace;
    this.#clock = clock;
    this.leader = leader;
    this.add(leader);
  }

  get signal(): Signal {
    return this.#cancellation;
  }

  add(requester: Requester): void {
    const { network, signal } = requester;
    const leave = this.#waiting.getOrInsertComputed(requester, () => () => this.remove(requester));
    this.#leavePlace();
    // Queue for this network too, or a leader whose network has used up its share would delay all waiters.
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
  streaming(arriving: Pick<Arriving, 'body' | 'length' | 'end'>): void {
    // Finish a larger body if all clients have left already: so slow a response would outlast the next ones too.
    const worthBytes = this.deserted.aborted ? EAGER_BYTES_MAX : WINDOW_BYTES;
    this.#arriving = { ...arriving, worthBytes, since: this.#clock.monotonic() };
    if (this.#place) this.#review();
  }

  sent(): void {
    this.#isSent = true;
  }

  /** See `Requester.received`. */
  received(bytes: number): Promise<void> | undefined {
    return this.leader.received?.(bytes, this.#isShared);
  }

  /** Prevents the cancellation from now on. */
  retain(): void {
    this.#isRetained = true;
    this.#leavePlace();
    // Remove the listeners: a request outlives the fills of its slices, and would keep all their bodies in memory.
    for (const [{ signal }, leave] of this.#waiting) signal?.removeEventListener('abort', leave);
  }

  remove(requester: Requester): void {
    const leave = this.#waiting.get(requester);
    if (leave) requester.signal?.removeEventListener('abort', leave);
    this.#waiting.delete(requester);
    this.#review();
  }

  /** Cancels a fill that has no waiter left, or lets it go on without a client. */
  #review(): void {
    this.#leavePlace();
    if (this.#isNeeded() || this.#cancellation.aborted) return;
    this.#place = this.#isWorthFinishing() ? this.#takePlace() : undefined;
    if (this.#place) {
      if (this.#arriving) this.#cancelReview = this.#clock.after(GRACE_MS, () => this.#review());
      else this.deserted.abort(ABANDONED);
      return;
    }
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

  #leavePlace(): void {
    this.#cancelReview?.();
    this.#place?.release();
    this.#place = undefined;
  }

  #isWorthFinishing(): boolean {
    if (!this.#isSent || !this.#arriving) return this.#isSent;
    const { body, length = body.length, end, worthBytes, since } = this.#arriving;
    return end !== 'doubtful' && length <= worthBytes && this.#clock.monotonic() - since < UNATTENDED_MS;
  }

  #isNeeded(): boolean {
    const arriving = this.#arriving;
    const hasMost = arriving?.length !== undefined && 2 * arriving.body.length > arriving.length;
    return this.#isRetained || this.#waiting.size > 0 || hasMost;
  }
}
