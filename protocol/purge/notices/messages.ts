import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { gossipTopic } from '../../core/ports/gossip.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { within } from '../../core/wire/limits.ts';
import { bytes, popId, rows, uint } from '../../core/wire/schemas.ts';
import type { IssuerDigest } from './ledger.ts';
import { MAX_NOTICE_BYTES, SIGNATURE_BYTES, type UnverifiedNotice } from './notice.ts';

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

/** A request of the stream protocol. The reply has the same type. */
export type NoticesCall =
  /** Delivers notices. The reply lists those that are in effect and on disk. */
  | { readonly type: 'push'; readonly notices: readonly UnverifiedNotice[] }
  /** Describes the caller's ledger. The reply lists the callee's ids for each issuer whose digest differs. */
  | { readonly type: 'compare'; readonly digest: readonly IssuerDigest[] }
  /** Requests notices by issuer and id. */
  | { readonly type: 'fetch'; readonly wanted: ReadonlyMap<PopId, readonly string[]> };

export type NoticesReply =
  | { readonly type: 'push'; readonly acknowledged: readonly string[] }
  /** `more`: some issuers did not fit. The caller compares again after it has fetched these. */
  | { readonly type: 'compare'; readonly ids: ReadonlyMap<PopId, readonly string[]>; readonly more: boolean }
  | { readonly type: 'fetch'; readonly notices: readonly UnverifiedNotice[] };

const unverified = v.strictTuple([bytes(MAX_NOTICE_BYTES), bytes(SIGNATURE_BYTES, SIGNATURE_BYTES)]);
const ids = v.pipe(
  bytes(MAX_IDS_PER_FRAME * ID_BYTES),
  v.check((b) => b.length % ID_BYTES === 0, 'whole ids'),
);
const idsByIssuer = rows(v.strictTuple([popId, ids]), MAX_DIGEST_ROWS);
const digestRow = v.strictTuple([popId, uint(2 ** 31), bytes(ID_BYTES, ID_BYTES)]);

const packIds = (list: Iterable<string>): Uint8Array => Buffer.from([...list].join(''), 'hex');
const unpackIds = (data: Uint8Array): string[] => {
  const text = Buffer.from(data).toString('hex');
  return Array.from({ length: data.length / ID_BYTES }, (_, i) => text.slice(16 * i, 16 * i + 16));
};
const packMap = (map: ReadonlyMap<PopId, readonly string[]>) =>
  [...map].map(([issuer, list]) => [issuer, packIds(list)]);
const unpackMap = (list: readonly (readonly [PopId, Uint8Array])[]) =>
  new Map(list.map(([issuer, data]) => [issuer, unpackIds(data)]));

/** Purges, drains and short-lived TXT records. */
export const NOTICES_TOPIC = gossipTopic({
  name: 'notices',
  id: 'notices/1',
  flood: true,
  message: messageCodec(
    'notices',
    rows(unverified, MAX_GOSSIPED_NOTICES),
    (notices: readonly UnverifiedNotice[]) => notices,
    (notices): readonly UnverifiedNotice[] => notices,
  ),
});

const callSchema = v.union([
  v.strictTuple([v.literal(0), rows(unverified, MAX_NOTICES_PER_FRAME)]),
  v.strictTuple([v.literal(1), rows(digestRow, MAX_DIGEST_ROWS)]),
  v.strictTuple([v.literal(2), idsByIssuer]),
]);

function packCall(call: NoticesCall): unknown[] {
  switch (call.type) {
    case 'push':
      return [0, call.notices];
    case 'compare':
      return [1, call.digest.map(({ issuer, count, sum }) => [issuer, count, Buffer.from(sum, 'hex')])];
    case 'fetch':
      return [2, packMap(call.wanted)];
  }
}

function unpackCall(call: v.InferOutput<typeof callSchema>): NoticesCall {
  switch (call[0]) {
    case 0:
      return { type: 'push', notices: call[1] };
    case 1:
      return {
        type: 'compare',
        digest: call[1].map(([issuer, count, sum]) => ({
          issuer,
          count,
          sum: Buffer.from(sum).toString('hex'),
        })),
      };
    case 2:
      return { type: 'fetch', wanted: unpackMap(call[1]) };
  }
}

const replySchema = v.union([
  v.strictTuple([v.literal(0), ids]),
  v.strictTuple([v.literal(1), idsByIssuer, v.boolean()]),
  v.strictTuple([v.literal(2), rows(unverified, MAX_NOTICES_PER_FRAME)]),
]);

function packReply(reply: NoticesReply): unknown[] {
  switch (reply.type) {
    case 'push':
      return [0, packIds(reply.acknowledged)];
    case 'compare':
      return [1, packMap(reply.ids), reply.more];
    case 'fetch':
      return [2, reply.notices];
  }
}

function unpackReply(reply: v.InferOutput<typeof replySchema>): NoticesReply {
  switch (reply[0]) {
    case 0:
      return { type: 'push', acknowledged: unpackIds(reply[1]) };
    case 1:
      return { type: 'compare', ids: unpackMap(reply[1]), more: reply[2] };
    case 2:
      return { type: 'fetch', notices: reply[1] };
  }
}

/** Delivery and reconciliation of notices. The reply to a delivery is its acknowledgment. */
export const NOTICES_PROTOCOL = streamProtocol({
  name: 'notices',
  id: '/presage/notices/1',
  concurrency: 8,
  request: messageCodec('notices call', within(FRAME_BYTES, callSchema), packCall, unpackCall),
  reply: messageCodec('notices reply', within(FRAME_BYTES, replySchema), packReply, unpackReply),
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
