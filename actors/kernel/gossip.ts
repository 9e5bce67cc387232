import { codeOf } from '../../protocol/core/errors.ts';
import type { Gossip, GossipReceiver, GossipTopic } from '../../protocol/core/ports/gossip.ts';
import type { ActorContext } from './actor.ts';

/**
 * Subscribes an actor to a topic, so that `receive` runs in the order of its mailbox. Gossip is ignored while the
 * mailbox is full or the actor is not running.
 */
export function subscribe<Message>(
  context: Pick<ActorContext<never>, 'serve'>,
  gossip: Gossip,
  topic: GossipTopic<Message>,
  receive: GossipReceiver<Message>,
): void {
  gossip.subscribe(topic, async (author, message) => {
    try {
      // `async` turns an exception into a rejection, so that a peer's message cannot fail the actor.
      return await context.serve(async () => receive(author, message));
    } catch (error) {
      const code = codeOf(error);
      if (code === 'MAILBOX_FULL' || code === 'ACTOR_STOPPED') return { verdict: 'ignore', code };
      throw error;
    }
  });
}

/** Publishes a message. A failure is only counted, because gossip may be lost anyway. */
export function publish<Message>(
  { metrics }: Pick<ActorContext<never>, 'metrics'>,
  gossip: Gossip,
  topic: GossipTopic<Message>,
  message: Message,
): Promise<void> {
  return gossip.publish(topic, message).catch((error: unknown) => {
    metrics.count('gossip_failures_total', { topic: topic.name, code: codeOf(error) });
  });
}
