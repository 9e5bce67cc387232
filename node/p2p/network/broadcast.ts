import { PresageError } from '../../../protocol/core/errors.ts';
import type { GossipTopic } from '../../../protocol/core/ports/gossip.ts';
import { streamProtocol } from '../../../protocol/core/ports/streams.ts';
import { opaque } from '../../../protocol/core/wire/codec.ts';
import { DIRECT_TOPICS } from './protocols.ts';

const ID_BYTES_MAX = 255;
const VERSIONS = new Map(DIRECT_TOPICS.map((topic) => [topic.id, topic]));
const MESSAGE_BYTES_MAX = Math.max(...DIRECT_TOPICS.map(({ message }) => message.maxBytes));

/**
 * Carries a gossip message from its author straight to another PoP, which does not forward it. The connection proves
 * the author, so there is no signature. A request is `length of the topic's id (1) | id | message`, and gets no reply.
 */
export const BROADCAST_PROTOCOL = streamProtocol({
  name: 'broadcast',
  id: '/presage/broadcast/1',
  concurrency: 64,
  request: opaque(1 + ID_BYTES_MAX + MESSAGE_BYTES_MAX),
  reply: opaque(0),
});

/** Returns the version of a topic with this id, if its messages may be broadcast. */
export const directTopic = (id: string): GossipTopic | undefined => VERSIONS.get(id);

export const packBroadcast = ({ id }: GossipTopic, message: Uint8Array): Uint8Array =>
  Buffer.concat([Buffer.of(id.length), Buffer.from(id, 'latin1'), message]);

/** Throws `WIRE_TRUNCATED`. */
export function unpackBroadcast(request: Uint8Array): { readonly id: string; readonly message: Uint8Array } {
  const end = 1 + (request[0] ?? 0);
  if (request.length < end) throw new PresageError('WIRE_TRUNCATED');
  return { id: String.fromCharCode(...request.subarray(1, end)), message: request.subarray(end) };
}
