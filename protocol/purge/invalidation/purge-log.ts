import * as v from 'valibot';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import type { Value } from '../../core/wire/packing.ts';
import { indexIn, popId, rows, siteId, text, uint } from '../../core/wire/schemas.ts';

export const LOGGED_KINDS = ['url', 'tag', 'prefix', 'site'] as const;
/** Maximum length of a logged target, characters. Longer ones are shortened. */
export const MAX_TARGET_LENGTH = 1_024;
/** Maximum number of purges in a reply, and their total size in bytes. */
export const MAX_LISTED = 1_000;
export const MAX_LISTED_BYTES = 1 << 20;
const MAX_POPS = 4_096;

/** The state of a purge at one PoP. */
const receipt = record({
  pop: popId,
  acknowledged: v.boolean(),
  /** Time from the purge to the acknowledgment, real ms. Null if the PoP caught up later. */
  afterMs: v.nullable(uint()),
});

const loggedPurge = record({
  /** Unix ms. */
  at: uint(),
  /** Number of its last notice. */
  seq: uint(),
  kind: indexIn(LOGGED_KINDS),
  target: text(MAX_TARGET_LENGTH),
  /** Null for a surrogate key of several sites. */
  site: v.nullable(siteId),
  soft: v.boolean(),
  /** `operator`, or `token` and the name of a token. */
  by: text(80),
  /** One for each other PoP of the cluster at that time. */
  receipts: rows(receipt, MAX_POPS),
});
/** A purge as the operator gave it. Only its issuer knows this, because notices contain hashes. */
export type LoggedPurge = Value<typeof loggedPurge>;

const purgeQuery = record({
  limit: uint(MAX_LISTED),
  site: v.nullable(siteId),
  /** Selects purges before this time, Unix ms. */
  before: v.nullable(uint()),
});
export type PurgeQuery = Value<typeof purgeQuery>;

export const LOGGED_PURGE = messageCodec('logged purge', loggedPurge);

/** Requests the purges that a PoP has issued, newest first. */
export const PURGE_LOG_PROTOCOL = streamProtocol({
  name: 'purge-log',
  id: '/presage/purge-log/1',
  concurrency: 2,
  request: messageCodec('purge query', purgeQuery),
  reply: messageCodec(
    'logged purges',
    // The head of the array takes three bytes.
    within(MAX_LISTED_BYTES + 3, rows(loggedPurge, MAX_LISTED)),
  ),
});
