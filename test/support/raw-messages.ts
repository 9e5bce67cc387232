import { DOCUMENT_PROTOCOL } from '../../protocol/cluster/charter/messages.ts';
import type { GossipTopic } from '../../protocol/core/ports/gossip.ts';
import type { StreamProtocol } from '../../protocol/core/ports/streams.ts';
import { opaque } from '../../protocol/core/wire/codec.ts';
import { SUMMARY_TOPIC } from '../../protocol/demand/summary.ts';
import { NOTICES_PROTOCOL, NOTICES_TOPIC } from '../../protocol/purge/notices/messages.ts';
import { CATALOGUE_PROTOCOL, CATALOGUE_TOPIC } from '../../protocol/replication/catalogue/messages.ts';
import { NAME_PROTOCOL, REPLICA_PROTOCOL } from '../../protocol/replication/messages.ts';

const rawProtocol = ({ older: _, ...protocol }: StreamProtocol): StreamProtocol<Uint8Array, Uint8Array> => ({
  ...protocol,
  request: opaque(protocol.request.maxBytes),
  reply: opaque(protocol.reply.maxBytes),
});
const rawTopic = ({ older: _, ...topic }: GossipTopic): GossipTopic<Uint8Array> => ({
  ...topic,
  message: opaque(topic.message.maxBytes),
});

/** The real protocols and topics with opaque bytes as messages, for tests of the transport. */
export const RAW_PROTOCOLS = {
  catalogue: rawProtocol(CATALOGUE_PROTOCOL),
  charter: rawProtocol(DOCUMENT_PROTOCOL),
  name: rawProtocol(NAME_PROTOCOL),
  notices: rawProtocol(NOTICES_PROTOCOL),
  replica: rawProtocol(REPLICA_PROTOCOL),
};
export const RAW_TOPICS = {
  catalogue: rawTopic(CATALOGUE_TOPIC),
  notices: rawTopic(NOTICES_TOPIC),
  summary: rawTopic(SUMMARY_TOPIC),
};
