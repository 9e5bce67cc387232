import { coded, PresageError } from '../../protocol/core/errors.ts';
import { atMost, untilTick } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { ActorContext, ActorRef, ActorReply, Behavior, CreateBehavior, MailboxPolicy } from './actor.ts';
import { type Envelope, Mailbox } from './mailbox.ts';

/** Services that the kernel uses. `yieldTurn` lets the event loop handle I/O between batches of messages. */
export interface KernelDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  yieldTurn(): Promise<void>;
}

/** Messages handled before the event loop gets a turn. */
const BATCH = 64;

type State = 'new' | 'starting' | 'running' | 'failed' | 'stopping' | 'stopped';

/** An actor at run time: its mailbox, its current behavior and its life cycle. Driven by its supervisor. */
export class Cell<M> implements ActorRef<M> {
  readonly name: string;
  readonly #deps: KernelDeps;
  readonly #mailbox: Mailbox;
  readonly #labels: { readonly actor: string };
  readonly #timers = new Set<() => void>();
  /** The replies that the current behavior has received and not given yet. */
  readonly #owed = new Set<Pick<ActorReply<never>, 'fail'>>();
  #create: CreateBehavior<M> | undefined;
  #behavior: Behavior<M> | undefined;
  #state: State = 'new';
  /** Increases whenever a behavior ends, which invalidates its context. */
  #generation = 0;
  #pumping: Promise<void> | undefined;
  /** Called when the running actor fails. Set by the supervisor. */
  onFailure: (error: PresageError) => void = () => undefined;

  constructor(name: string, mailbox: MailboxPolicy, deps: KernelDeps) {
    this.name = name;
    this.#deps = deps;
    this.#mailbox = new Mailbox(mailbox);
    this.#labels = { actor: name };
  }

  /** Sets the behavior, which takes effect at the next start. */
  define(create: CreateBehavior<M>): void {
    this.#create = create;
  }

  /** Number of queued messages. */
  get backlog(): number {
    return this.#mailbox.length;
  }

  tell(message: M): boolean {
    return this.#enqueue({ deliver: () => this.#behavior?.receive(message) });
  }

  notify(message: M): void {
    this.#enqueue({ isOwn: true, deliver: () => this.#behavior?.receive(message) });
  }

  ask<R>(build: (reply: ActorReply<R>) => M, deadlineMs: number): Promise<R> {
    return new Promise<R>((resolve, reject) => {
      let settled = false;
      const settle = (finish: () => void) => {
        if (settled) return;
        settled = true;
        cancel();
        this.#owed.delete(reply);
        finish();
      };
      const cancel = this.#deps.clock.after(deadlineMs, () =>
        settle(() =>
          reject(new PresageError('ASK_TIMEOUT', `${this.name} did not reply within ${deadlineMs} ms`)),
        ),
      );
      const reply: ActorReply<R> = {
        ok: (value) => settle(() => resolve(value)),
        fail: (error) => settle(() => reject(error)),
      };
      const message = build(reply);
      const deliver = () => {
        if (!settled) this.#owed.add(reply);
        return this.#behavior?.receive(message);
      };
      this.#enqueue({ deliver, fail: reply.fail });
    });
  }

  /** Creates a fresh behavior and begins to handle the waiting messages. Rejects if that fails. */
  async start(): Promise<void> {
    this.#state = 'starting';
    try {
      this.#behavior = await this.#create?.(this.#context());
    } catch (error) {
      this.#closeContext();
      this.#state = 'failed';
      throw coded(error, 'ACTOR_FAILED');
    }
    this.#state = 'running';
    this.#pump();
  }

  /** Stops the behavior after the current message. Waiting messages are kept for the next start. */
  async suspend(deadlineMs: number): Promise<void> {
    if (this.#state === 'stopped' || this.#state === 'new') return;
    const wasRunning = this.#state === 'running';
    this.#state = 'stopping';
    this.#closeContext();
    const behavior = this.#behavior;
    this.#behavior = undefined;
    const finish = async () => {
      await this.#pumping;
      try {
        if (wasRunning) await behavior?.stop?.();
      } finally {
        await behavior?.release?.();
      }
    };
    await this.#within(finish(), deadlineMs);
    for (const reply of this.#owed) reply.fail(this.#stoppedError());
  }

  /** Stops the actor permanently and refuses the queued messages. */
  async stop(deadlineMs: number): Promise<void> {
    if (this.#state === 'stopped') return;
    await this.suspend(deadlineMs);
    this.#state = 'stopped';
    for (let envelope = this.#mailbox.take(); envelope; envelope = this.#mailbox.take())
      if (!envelope.isOwn) this.#deadLetter(envelope);
  }

  #enqueue(envelope: Envelope): boolean {
    if (this.#state === 'stopped') {
      this.#deadLetter(envelope);
      return false;
    }
    const displaced = this.#mailbox.push(envelope);
    if (displaced) this.#deps.metrics.count('mailbox_overflow_total', this.#labels);
    if (displaced === envelope) return false;
    this.#pump();
    return true;
  }

  #deadLetter(envelope: Envelope): void {
    this.#deps.metrics.count('dead_letters_total', this.#labels);
    envelope.fail?.(this.#stoppedError());
  }

  #stoppedError(): PresageError {
    return new PresageError('ACTOR_STOPPED', `${this.name} has stopped`);
  }

  #pump(): void {
    if (this.#pumping || this.#state !== 'running' || this.#mailbox.length === 0) return;
    this.#pumping = this.#drain().finally(() => {
      this.#pumping = undefined;
      this.#pump();
    });
  }

  async #drain(): Promise<void> {
    // Wait for a microtask, so that a sender is never re-entered from within its own `tell`.
    await Promise.resolve();
    for (let handled = 1; this.#state === 'running'; handled += 1) {
      const envelope = this.#mailbox.take();
      if (!envelope) return;
      try {
        const pending = envelope.deliver();
        if (pending) await pending;
      } catch (error) {
        this.#fail(error, envelope);
        return;
      }
      if (handled % BATCH === 0) await this.#deps.yieldTurn();
    }
  }

  #fail(thrown: unknown, envelope: Envelope): void {
    const error = coded(thrown, 'ACTOR_FAILED');
    this.#deps.metrics.count('actor_failures_total', { ...this.#labels, code: error.code });
    this.#deps.log.error('actor failed', {
      actor: this.name,
      code: error.code,
      error: error.message,
      stack: error.stack,
    });
    envelope.fail?.(error);
    if (this.#state !== 'running') return;
    this.#state = 'failed';
    this.#closeContext();
    this.onFailure(error);
  }

  #context(): ActorContext<M> {
    const { clock, log, metrics } = this.#deps;
    const generation = this.#generation;
    const isCurrent = () => this.#generation === generation;
    const own = (deliver: Envelope['deliver']) => {
      if (isCurrent()) this.#enqueue({ isOwn: true, deliver: () => (isCurrent() ? deliver() : undefined) });
    };
    const send = (message: M) => own(() => this.#behavior?.receive(message));
    return {
      clock,
      metrics,
      log: log.child({ actor: this.name }),
      send,
      pipe: (work, handle) =>
        void work.then(
          (result) => handle && own(() => void handle(result)),
          (error: unknown) => own(() => Promise.reject(error)),
        ),
      serve: (handle) =>
        new Promise((resolve, fail) => {
          const refuse = () => fail(this.#stoppedError());
          if (isCurrent())
            this.#enqueue({ deliver: () => (isCurrent() ? resolve(handle()) : refuse()), fail });
          else refuse();
        }),
      schedule: (delayMs, message) => this.#timer(delayMs, () => send(message), false),
      every: (intervalMs, message) => this.#timer(intervalMs, () => this.tell(message), true),
    };
  }

  #timer(delayMs: number, fire: () => void, repeat: boolean): () => void {
    let cancel: () => void = () => undefined;
    const end = () => {
      cancel();
      this.#timers.delete(end);
    };
    const arm = () => {
      cancel = this.#deps.clock.after(repeat ? untilTick(this.#deps.clock, delayMs) : delayMs, () => {
        if (repeat) arm();
        else this.#timers.delete(end);
        fire();
      });
    };
    this.#timers.add(end);
    arm();
    return end;
  }

  #closeContext(): void {
    this.#generation += 1;
    for (const end of [...this.#timers]) end();
  }

  async #within(work: Promise<void>, deadlineMs: number): Promise<void> {
    const { clock, log } = this.#deps;
    const ended = work
      .catch((error: unknown) =>
        log.error('actor failed to stop', { actor: this.name, error: String(error) }),
      )
      .then(() => true);
    if (!(await atMost(clock, deadlineMs, ended)))
      log.warn('actor stop timed out', { actor: this.name, deadlineMs });
  }
}
