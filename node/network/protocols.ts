import { AGREEMENT_PROTOCOL, AGREEMENT_TOPIC } from '../../protocol/agreement/messages.ts';
import { CATALOGUE_PROTOCOL, CATALOGUE_TOPIC } from '../../protocol/catalogue/messages.ts';
import { DOCUMENT_PROTOCOL } from '../../protocol/charter/messages.ts';
import { ANNOUNCEMENT_TOPIC } from '../../protocol/demand/announcement.ts';
import { SIGNAL_TOPIC } from '../../protocol/demand/signal.ts';
import { SUMMARY_TOPIC } from '../../protocol/demand/summary.ts';
import { CLEARANCE_PROTOCOL, PARENT_PROTOCOL } from '../../protocol/invalidation/fronts.ts';
import { PURGE_LOG_PROTOCOL } from '../../protocol/invalidation/purge-log.ts';
import { COPIES_PROTOCOL, REPORT_TOPIC } from '../../protocol/monitoring/messages.ts';
import { NOTICES_PROTOCOL, NOTICES_TOPIC } from '../../protocol/notices/messages.ts';
import type { GossipTopic } from '../../protocol/ports/gossip.ts';
import type { StreamProtocol } from '../../protocol/ports/streams.ts';
import { BURST_TOPIC } from '../../protocol/replication/burst-report.ts';
import { NAME_PROTOCOL, REPLICA_PROTOCOL } from '../../protocol/replication/messages.ts';

/** Protocols and topics that a PoP offers from its first connection on, before its actors have started. */
export const PROTOCOLS: readonly StreamProtocol[] = [
  AGREEMENT_PROTOCOL,
  CATALOGUE_PROTOCOL,
  CLEARANCE_PROTOCOL,
  COPIES_PROTOCOL,
  DOCUMENT_PROTOCOL,
  NAME_PROTOCOL,
  NOTICES_PROTOCOL,
  PARENT_PROTOCOL,
  PURGE_LOG_PROTOCOL,
  REPLICA_PROTOCOL,
];
export const TOPICS: readonly GossipTopic[] = [
  AGREEMENT_TOPIC,
  ANNOUNCEMENT_TOPIC,
  CATALOGUE_TOPIC,
  NOTICES_TOPIC,
  BURST_TOPIC,
  REPORT_TOPIC,
  SIGNAL_TOPIC,
  SUMMARY_TOPIC,
];
