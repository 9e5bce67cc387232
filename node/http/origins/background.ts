import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { BACKGROUND_MAX, OriginPace } from '../../../protocol/placement/origin-pace.ts';
import { originsOf } from '../../../protocol/sites/origins.ts';
import { span } from '../../platform/terminal.ts';
import type { Signal } from '../messages/cancellation.ts';
import { retryDelayMs } from '../semantics/date.ts';
import { firstOf } from '../semantics/fields.ts';
import type { OriginHead, OriginRequest, OriginResponse } from './origin.ts';

// Refreshes, prefetches, replicas, preloads and checks know nothing of each other, but their origin sees one client. So
// each request for which no client waits takes its turn in one queue for its origin, whose `OriginPace` says when.
//
// A refresh gets 429 with `Retry-After: 120`. For two minutes, that origin gets only the requests of clients. Then one
// background request goes, the most urgent first, and each response lets one more run at the same time.
//
// - A request leaves the queue at once when a client joins its fill.
// - Only responses to background requests cause a pause, because a client's 429 may concern that client alone.
// - So may the 429 of a *borrowed* request, which has the headers of a client that got a stale response. It pauses only
//   borrowed requests. Otherwise one client could stop all checks, by exceeding its own limit at the origin.
// - In a long pause, a request fails with `ORIGIN_BUSY` unless it is *patient*. Most would come too late, and their
//   senders would meanwhile do nothing for other origins.
// - The senders limit how many requests they have, and the bandwidth of their bodies.

/** Checks against leaks and forgery go first, then what a client will soon need. */
const PRIORITIES = ['check', 'soon', 'bulk'] as const;
/** Longest pause that every request waits for, ms. */
const SHORT_PAUSE_MS = 2_000;
/** Length of the queue from which borrowed requests fail, because clients decide how many there are. */
const WAITING_MAX = 1_024;
const ORIGINS_MAX = 16_384;

/** How a request waits. */
export interface Turn {
  readonly priority: (typeof PRIORITIES)[number];
  readonly isPatient?: boolean;
  readonly isBorrowed?: boolean;
  readonly signal?: Signal | undefined;
  /** Aborts when a client needs the response. */
  readonly unawaited?: Signal | undefined;
}

/** The turn of a revalidation whose client has already got the stale response. */
export const BORROWED: Turn = { priority: 'soon', isBorrowed: true };

interface Target {
  readonly site: OriginRequest['site'];
  readonly effectiveRules: Required<Pick<OriginRequest, 'settings'>>;
}

/** Returns the time for which a response asks to wait, ms, or 0. */
export const retryAfterMsOf = ({ headers, receivedAt }: OriginHead): number =>
  Math.max(0, retryDelayMs(firstOf(headers, 'retry-after'), receivedAt));

/** The queues of all origins. Sites with the same servers share one. */
export class BackgroundQueues {
  readonly #clock: Clock;
  readonly #limit: Limit;
  readonly #isStrained: () => boolean;
  readonly #queues = new BoundedMap<string, OriginQueue>(ORIGINS_MAX);

  /** @param isStrained whether clients wait for this PoP. Each origin then gets one background request at a time. */
  constructor({ clock, metrics }: Pick<World, 'clock' | 'metrics'>, isStrained = (): boolean => false) {
    this.#isStrained = isStrained;
    this.#clock = clock;
    this.#limit = declareLimit(metrics, 'origin.background', { max: BACKGROUND_MAX });
  }

  of({ site, effectiveRules }: Target): OriginQueue {
    return this.ofServers(originsOf(site, effectiveRules.settings));
  }

  ofServers(origins: readonly string[]): OriginQueue {
    const name = origins.map((url) => url.split('/', 3).join('/')).join(' ');
    const queue = this.#queues.get(name) ?? new OriginQueue(this.#clock, this.#limit, this.#isStrained);
    this.#queues.set(name, queue);
    return queue;
  }

  close(): void {
    for (const queue of this.#queues.values()) queue.close();
  }
}

interface Waiting {
  readonly isPatient: boolean;
  readonly isBorrowed: boolean;
  /** Leaves the queue, to be sent or with an error. */
  leave(error?: unknown): void;
}

export class OriginQueue {
  readonly pace = new OriginPace();
  readonly #borrowedPace = new OriginPace();
  readonly #clock: Clock;
  readonly #limit: Limit;
  readonly #lines = { check: new Set<Waiting>(), soon: new Set<Waiting>(), bulk: new Set<Waiting>() };
  readonly #isStrained: () => boolean;
  #active = 0;
  #isClosed = false;
  #cancelTimer: (() => void) | undefined;

  constructor(clock: Clock, limit: Limit, isStrained: () => boolean) {
    this.#isStrained = isStrained;
    this.#clock = clock;
    this.#limit = limit;
  }

  get pausedMs(): number {
    return Math.max(0, Math.ceil(this.pace.resumesAt - this.#clock.monotonic()));
  }

  /** Sends a request in its turn. Also throws `ORIGIN_BUSY`, `CANCELLED`, or the reason of the signal. */
  fetch(turn: Turn, send: () => Promise<OriginResponse>): Promise<OriginResponse> {
    return this.run(turn, send, (response) => response);
  }

  /** Like `fetch`, for a result that contains the response. Without a head, the result leaves the pace as it is. */
  async run<T>(
    turn: Turn,
    send: () => Promise<T>,
    headOf: (result: T) => OriginHead | undefined,
  ): Promise<T> {
    turn.signal?.throwIfAborted();
    if (turn.unawaited?.aborted) this.#active += 1;
    else await this.#wait(turn);
    try {
      const result = await send();
      const head = headOf(result);
      if (head) this.observe(head, turn.isBorrowed);
      return result;
    } finally {
      this.#active -= 1;
      this.#advance();
    }
  }

  /** Records the response to a background request, which may also have come through a parent. */
  observe(head: OriginHead, isBorrowed = false): void {
    const response = [head.status, retryAfterMsOf(head), this.#clock.monotonic()] as const;
    const isOfClient = isBorrowed && head.status >= 400 && head.status < 500;
    if (isBorrowed && head.status < 500) this.#borrowedPace.responded(...response);
    if (!isOfClient) this.pace.responded(...response);
  }

  close(): void {
    this.#isClosed = true;
    this.#advance();
  }

  #wait({ priority, isPatient = false, isBorrowed = false, signal, unawaited }: Turn): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const line = this.#lines[priority];
    if (isBorrowed && line.size >= WAITING_MAX) {
      this.#limit.reject();
      throw new PresageError('ORIGIN_BUSY');
    }
    const [start, cancel] = [() => waiting.leave(), () => waiting.leave(signal?.reason)];
    const waiting: Waiting = {
      isPatient,
      isBorrowed,
      leave: (error) => {
        line.delete(waiting);
        signal?.removeEventListener('abort', cancel);
        unawaited?.removeEventListener('abort', start);
        if (error) return reject(error);
        this.#active += 1;
        this.#limit.record(Math.min(BACKGROUND_MAX, this.#active));
        resolve();
      },
    };
    line.add(waiting);
    signal?.addEventListener('abort', cancel);
    unawaited?.addEventListener('abort', start);
    this.#advance();
    return promise;
  }

  #advance(): void {
    const { pausedMs } = this;
    const borrowedMs = Math.ceil(this.#borrowedPace.resumesAt - this.#clock.monotonic());
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    for (const priority of PRIORITIES)
      for (const { isPatient, isBorrowed, leave } of this.#lines[priority]) {
        if (this.#isClosed) leave(new PresageError('CANCELLED'));
        else if (isBorrowed && borrowedMs > 0) leave(this.#refusal(borrowedMs));
        else if (pausedMs > SHORT_PAUSE_MS && !isPatient) leave(this.#refusal(pausedMs));
        else if (pausedMs > 0) this.#cancelTimer ??= this.#clock.after(pausedMs, () => this.#advance());
        else if (this.#active < (this.#isStrained() ? 1 : this.pace.concurrency)) leave();
        else return;
      }
  }

  #refusal(retryAfterMs: number): PresageError {
    this.#limit.reject();
    const message = `the origin has asked for a pause, so it gets no background request for ${span(retryAfterMs)}`;
    return new PresageError('ORIGIN_BUSY', message, { retryAfterMs });
  }
}
