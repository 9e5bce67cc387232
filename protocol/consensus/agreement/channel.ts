import { type Genesis, genesis8 } from '../../cluster/membership/genesis.ts';
import { type GossipTopic, gossipTopic } from '../../core/ports/gossip.ts';
import { type StreamProtocol, streamProtocol } from '../../core/ports/streams.ts';
import { opaque } from '../../core/wire/codec.ts';
import { CONSENSUS_PROTOCOL, CONSENSUS_TOPIC } from './messages.ts';

/** Length of the generation's id at the start of each message. */
const TAG_BYTES = 8;

/** Proposals and votes of all generations after the first. See `CONSENSUS_TOPIC`. */
export const GENERATION_TOPIC = gossipTopic({
  name: 'generation',
  id: 'generation/1',
  flood: false,
  message: opaque(TAG_BYTES + CONSENSUS_TOPIC.message.maxBytes),
});

/** Carries bodies and decisions of all generations after the first. See `CONSENSUS_PROTOCOL`. */
export const GENERATION_PROTOCOL = streamProtocol({
  name: 'generationSync',
  id: '/presage/generation-sync/1',
  concurrency: CONSENSUS_PROTOCOL.concurrency,
  request: opaque(TAG_BYTES + CONSENSUS_PROTOCOL.request.maxBytes),
  reply: opaque(0),
});

/** Carries the messages of one generation. Most votes name only their height, which every generation counts from 1. */
export interface Channel {
  readonly topic: GossipTopic<Uint8Array>;
  readonly protocol: StreamProtocol<Uint8Array, Uint8Array>;
  wrap(message: Uint8Array): Uint8Array;
  /** Returns undefined for a message of another generation. */
  unwrap(bytes: Uint8Array): Uint8Array | undefined;
}

/** Returns the channel of the generation with this id, or that of the founders, which earlier releases use too. */
export function channelOf(generation: Genesis | undefined): Channel {
  if (generation === undefined)
    return { topic: CONSENSUS_TOPIC, protocol: CONSENSUS_PROTOCOL, wrap: (m) => m, unwrap: (m) => m };
  const tag = Buffer.from(genesis8(generation), 'hex');
  return {
    topic: GENERATION_TOPIC,
    protocol: GENERATION_PROTOCOL,
    wrap: (message) => Buffer.concat([tag, message]),
    // A copy, because a view would take its whole buffer to the planner's thread.
    unwrap: (bytes) =>
      tag.equals(bytes.subarray(0, TAG_BYTES)) ? new Uint8Array(bytes.subarray(TAG_BYTES)) : undefined,
  };
}
