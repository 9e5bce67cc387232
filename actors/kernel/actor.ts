import type { PresageError } from '../../protocol/core/errors.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { Metrics } from '../../protocol/core/ports/metrics.ts';

// The actor kernel. Timers, peers and finished I/O all change the state of background work. As plain callbacks, they
// would interleave at every `await`, and an exception would leave that state half changed. An actor owns its state and
// handles one message at a time. There is one actor per concern, not per resource or request.
//
// The replicator starts a fetch and passes the promise to `pipe`, so that the result comes back through its mailbox. If
// the actor throws in the meantime, its supervisor creates a fresh behavior. Senders keep their `ActorRef`, and the
// result of the old fetch is discarded, so it cannot corrupt the new state.
//
// - Mailboxes are bounded, and declare what happens when they are full. `notify`, `send` and `pipe` are exempt.
// - Every `ask` has a deadline, and `tell` never runs the receiver synchronously.
// - Too many restarts fail the supervisor itself (`supervisor.ts`).
// - Time comes from `context.clock`, so the same actors run in simulations.

/** The reply that an `ask` waits for. Only the first call of `ok` or `fail` has an effect. */
export interface ActorReply<R> {
  ok(value: R): void;
  fail(error: PresageError): void;
}

/** A handle to an actor. It outlives restarts, so it can be given out before the actor runs. */
export interface ActorRef<M> {
  readonly name: string;
  /** Queues a message. Returns false, and counts the loss, if the mailbox refuses it or the actor has stopped. */
  tell(message: M): boolean;
  /** Queues a fact that is never repeated, even if the mailbox is full. It is never dropped, and waits for a restart. */
  notify(message: M): void;
  /**
   * Queues a message and waits for the reply. Throws `ASK_TIMEOUT` after `deadlineMs` (real ms), `MAILBOX_FULL`,
   * `ACTOR_STOPPED` if the actor stops or restarts before it replies, or the error that it replied with.
   */
  ask<R>(message: (reply: ActorReply<R>) => M, deadlineMs: number): Promise<R>;
}

/** Handles the messages of an actor, one after the other. A promise delays the next message until it resolves. */
export interface Behavior<M> {
  receive(message: M): void | Promise<void>;
  /**
   * Runs before the actor stops or restarts, but not after it has failed. Flush unsaved state here, within the stop
   * deadline.
   */
  stop?(): void | Promise<void>;
  /** Runs after `stop`, and also after a failure. Remove listeners and end threads here. */
  release?(): void | Promise<void>;
}

/**
 * Services for one behavior. Callbacks and promises must not change its state directly: they enter the mailbox through
 * these methods. Whatever is still pending when the behavior stops or fails is discarded.
 */
export interface ActorContext<M> {
  readonly clock: Clock;
  readonly log: Log;
  readonly metrics: Metrics;
  /** Sends `message` to this actor, even if its mailbox is full. */
  send(message: M): void;
  /** Queues `handle` when `work` resolves, even if the mailbox is full. If `work` rejects, the actor fails. */
  pipe<T>(work: Promise<T>, handle?: (result: T) => void): void;
  /**
   * Queues `handle` for a request from the network, and returns its result. The mailbox does not wait for a promise
   * that it returns. Throws `MAILBOX_FULL` or `ACTOR_STOPPED`.
   */
  serve<R>(handle: () => R | Promise<R>): Promise<R>;
  /** Calls `send` after `delayMs`. Returns a function that cancels the timer. */
  schedule(delayMs: number, message: M): () => void;
  /** Sends `message` every `intervalMs` (see `untilTick`), unless the mailbox is full. Returns a function that cancels the timer. */
  every(intervalMs: number, message: M): () => void;
}

export interface MailboxPolicy {
  readonly capacity: number;
  /**
   * Policy of a full mailbox. `drop-oldest` is for reports, of which the newest matter most. `refuse` is for commands,
   * whose sender then gets `MAILBOX_FULL`.
   */
  readonly overflow: 'drop-oldest' | 'refuse';
}

/** Creates the behavior of an actor, again after each failure, so that its state is fresh. */
export type CreateBehavior<M> = (context: ActorContext<M>) => Behavior<M> | Promise<Behavior<M>>;
