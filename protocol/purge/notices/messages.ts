import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { gossipTopic } from '../../core/ports/gossip.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { record, variants } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import { converted, type Value } from '../../core/wire/packing.ts';
import { bytes, hex, mapOf, popId, rows, uint } from '../../core/wire/schemas.ts';
import { MAX_NOTICE_BYTES, SIGNATURE_BYTES } from './notice.ts';

/** Maximum notices per gossip message. */
export const MAX_GOSSIPED_NOTICES = 12;
/** Maximum size of a frame of the stream protocol, bytes. */
const FRAME_BYTES = 1 << 20;
/** Maximum notices per frame. They fit into `FRAME_BYTES` even if all have the maximum size. */
export const MAX_NOTICES_PER_FRAME = 900;
/** Maximum issuers per digest. */
export const MAX_DIGEST_ROWS = 4_096;
/** Maximum ids per frame, over all issuers: 64,000 × 8 bytes leave room for the rows around them. */
export const MAX_IDS_PER_FRAME = 64_000;
const ID_BYTES = 8;

const unverified = v.strictTuple([bytes(MAX_NOTICE_BYTES), bytes(SIGNATURE_BYTES, SIGNATURE_BYTES)]);
/** Ids of notices, which travel as one byte string. */
const ids = converted(
  hex(
    v.pipe(
      bytes(MAX_IDS_PER_FRAME * ID_BYTES),
      v.check((b) => b.length % ID_BYTES === 0, 'whole ids'),
    ),
  ),
  (digits): readonly string[] => digits.match(/.{16}/g) ?? [],
  (list) => list.join(''),
);
const idsByIssuer = mapOf(popId, ids, MAX_DIGEST_ROWS);
const digestRow = record({ issuer: popId, count: uint(2 ** 31), sum: hex(bytes(ID_BYTES, ID_BYTES)) });

/** Purges, drains and short-lived TXT records. */
export const NOTICES_TOPIC = gossipTopic({
  name: 'notices',
  id: 'notices/1',
  flood: true,
  message: messageCodec('notices', rows(unverified, MAX_GOSSIPED_NOTICES)),
});

const call = variants('type', {
  /** Delivers notices. The reply lists those that are in effect and on disk. */
  push: { code: v.literal(0), notices: rows(unverified, MAX_NOTICES_PER_FRAME) },
  /** Describes the caller's ledger. The reply lists the callee's ids for each issuer whose digest differs. */
  compare: { code: v.literal(1), digest: rows(digestRow, MAX_DIGEST_ROWS) },
  /** Requests notices by issuer and id. */
  fetch: { code: v.literal(2), wanted: idsByIssuer },
});
/** A request of the stream protocol. The reply has the same type. */
export type NoticesCall = Value<typeof call>;

const reply = variants('type', {
  push: { code: v.literal(0), acknowledged: ids },
  compare: {
    code: v.literal(1),
    ids: idsByIssuer,
    /** Whether some issuers did not fit. The caller compares again after it has fetched these. */
    more: v.boolean(),
    /** Whether the callee has missed no purge while it was stopped; see `Absence`. */
    isSure: v.boolean(),
  },
  fetch: { code: v.literal(2), notices: rows(unverified, MAX_NOTICES_PER_FRAME) },
});
export type NoticesReply = Value<typeof reply>;

/** Delivery and reconciliation of notices. The reply to a delivery is its acknowledgment. */
export const NOTICES_PROTOCOL = streamProtocol({
  name: 'notices',
  id: '/presage/notices/2',
  concurrency: 8,
  request: messageCodec('notices call', within(FRAME_BYTES, call)),
  reply: messageCodec('notices reply', within(FRAME_BYTES, reply)),
});

/** Narrows a reply to `type`. Throws `WIRE_SCHEMA` if it has another type. */
export function expectReply<T extends NoticesReply['type']>(
  reply: NoticesReply,
  type: T,
): Extract<NoticesReply, { type: T }> {
  if (!isOfType(reply, type)) throw new PresageError('WIRE_SCHEMA', `notices reply: not a ${type}`);
  return reply;
}

const isOfType = <T extends NoticesReply['type']>(
  reply: NoticesReply,
  type: T,
): reply is Extract<NoticesReply, { type: T }> => reply.type === type;
