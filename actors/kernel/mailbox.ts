import { PresageError } from '../../protocol/core/errors.ts';
import type { MailboxPolicy } from './actor.ts';

/** A queued message. */
export interface Envelope {
  deliver(): void | Promise<void>;
  /** Notifies a sender that waits for a reply. */
  fail?(error: PresageError): void;
  /** Set for the results of the actor's own work, and by `notify`. They take no capacity and are never dropped. */
  readonly isOwn?: boolean;
}

/** A queue that limits the messages from other senders by a `MailboxPolicy`. */
export class Mailbox {
  readonly #policy: MailboxPolicy;
  readonly #queue: Envelope[] = [];
  #foreign = 0;

  constructor(policy: MailboxPolicy) {
    if (policy.capacity < 1) throw new RangeError('mailbox capacity must be at least 1');
    this.#policy = policy;
  }

  get length(): number {
    return this.#queue.length;
  }

  /** Queues an envelope. On overflow, returns the envelope that was dropped or refused, after failing it. */
  push(envelope: Envelope): Envelope | undefined {
    this.#queue.push(envelope);
    if (envelope.isOwn) return undefined;
    if (this.#foreign < this.#policy.capacity) {
      this.#foreign += 1;
      return undefined;
    }
    const at = this.#policy.overflow === 'refuse' ? -1 : this.#queue.findIndex(({ isOwn }) => !isOwn);
    const [dropped] = this.#queue.splice(at, 1);
    dropped?.fail?.(new PresageError('MAILBOX_FULL'));
    return dropped;
  }

  take(): Envelope | undefined {
    const envelope = this.#queue.shift();
    if (envelope && !envelope.isOwn) this.#foreign -= 1;
    return envelope;
  }
}
