import * as v from 'valibot';
import { PresageError } from '../errors.ts';
import {
  type BlobHash,
  blobHashFromBytes,
  idBytes,
  type Key16,
  type PopId,
  type ResourceKey,
  type SiteId,
} from '../ids.ts';
import { CHUNK_BYTES } from '../ports/blobs.ts';
import { streamProtocol } from '../ports/streams.ts';
import type { Replica, Stamp } from '../replica.ts';
import { messageCodec } from '../wire/codec.ts';
import { replicaFields, replicaStatus } from '../wire/http-metadata.ts';
import { within } from '../wire/limits.ts';
import { blobHash, bytes, key16, popId, rows, text, uint } from '../wire/schemas.ts';

/** Longest canonical key that travels, characters; longer ones are not replicated. */
export const KEY_MAX = 4_096;
const ISSUERS_MAX = 1_024;
const TAGS_MAX = 128;
/** Contents up to this size travel with the reply itself, which saves a round trip for most of the web. */
export const INLINE_BYTES = 64 * 1024;
/** No further offer is added to a reply of this size, bytes, because the receiver handles a reply without a pause. */
export const REPLICA_REPLY_BYTES = 256 * 1024;

export const RECEIVERS_MAX = 8;
/** Requests for replicas that travel in one call. */
export const REPLICA_REQUESTS_MAX = 64;

/**
 * Request for a replica: `[key16, variant | nil, fetchOnBehalf | nil, damaged | nil, arriving]`. Without a variant the newest one is meant.
 * `fetchOnBehalf` is `[key, site]`: the receiver is the home PoP and may fetch from the origin what it does not hold. `damaged`
 * is a chunk that did not hash to its name when the receiver sent it.
 */
const requestSchema = v.strictTuple([
  key16,
  v.nullable(text(2_048)),
  v.nullable(v.strictTuple([text(KEY_MAX, 1), text(64, 1)])),
  v.nullable(uint(0xffff_ffff)),
  v.boolean(),
]);

export interface ReplicaRequest {
  readonly key16: Key16;
  readonly variant: string | undefined;
  readonly fetchOnBehalf?: { readonly key: ResourceKey; readonly site: SiteId } | undefined;
  readonly damaged?: number | undefined;
  /** Whether a replica will do whose content is still arriving at the receiver. */
  readonly arriving?: boolean;
}

const requestsSchema = rows(requestSchema, REPLICA_REQUESTS_MAX);
const replicaRequests = messageCodec<typeof requestsSchema, readonly ReplicaRequest[]>(
  'replica requests',
  requestsSchema,
  (requests) =>
    requests.map(({ key16: key, variant, fetchOnBehalf, damaged, arriving = false }) => [
      idBytes(key),
      variant ?? null,
      fetchOnBehalf ? [fetchOnBehalf.key, fetchOnBehalf.site] : null,
      damaged ?? null,
      arriving,
    ]),
  (list) =>
    list.map(([key, variant, fetchOnBehalf, damaged, arriving]) => ({
      key16: key,
      variant: variant ?? undefined,
      fetchOnBehalf: fetchOnBehalf
        ? { key: fetchOnBehalf[0] as ResourceKey, site: fetchOnBehalf[1] as SiteId }
        : undefined,
      damaged: damaged ?? undefined,
      arriving,
    })),
);

/** Whether other PoPs may hold a response. A cookie may be meant for one client, so each PoP asks the origin itself. */
export const isShareable = (fields: Replica['headers']): boolean =>
  fields.every(([name]) => name !== 'set-cookie');

const stampSchema = v.strictTuple([uint(), uint(0xffff_ffff), popId]);
const fenceSchema = rows(v.strictTuple([popId, uint()]), ISSUERS_MAX);

/**
 * Offer of a replica: `[sentAt, key, site, variant, status, headers, content, size, requestedAt, receivedAt, fence,
 * tags, stamp, chunks, body, receivers]`, or nil if the receiver holds none. Times are the sender's demand clock, ms; `sentAt` lets
 * the reader keep the age when the clocks differ. `chunks` are the SHA-256 of the chunks, one after another. `body` is the
 * content itself as bytes, or the token to fetch it with as text.
 */
const offerSchema = v.nullable(
  v.strictTuple([
    uint(),
    text(KEY_MAX, 1),
    text(64, 1),
    text(2_048),
    replicaStatus,
    v.pipe(
      replicaFields,
      v.check((fields) => isShareable(fields), 'no cookies'),
    ),
    blobHash,
    uint(),
    uint(),
    uint(),
    fenceSchema,
    rows(text(256, 1), TAGS_MAX),
    stampSchema,
    bytes(1 << 20),
    v.union([bytes(INLINE_BYTES), text(64, 1)]),
    rows(popId, RECEIVERS_MAX),
  ]),
);

/** A replica as a peer offers it, with the names of its chunks. */
export interface OfferedReplica {
  /** Demand clock of the sender, ms, on which the times of the replica are given. */
  readonly sentAt: number;
  readonly replica: Omit<Replica, 'source' | 'key16'>;
  readonly chunks: readonly BlobHash[];
  /** The content itself, if it is at most `INLINE_BYTES`, else the token to fetch it with. */
  readonly body: Uint8Array | string;
  /** PoPs that have begun to fetch the content from the sender, and can pass on what they have. */
  readonly receivers: readonly PopId[];
}

/** An offer, or `undefined` if the sender holds no such replica. */
export const REPLICA_OFFER = messageCodec<typeof offerSchema, OfferedReplica | undefined>(
  'replica offer',
  offerSchema,
  (offer) => {
    if (!offer) return null;
    const { sentAt, replica, chunks, body, receivers } = offer;
    return [
      Math.floor(sentAt),
      replica.key,
      replica.site,
      replica.variant,
      replica.status,
      replica.headers,
      idBytes(replica.content),
      replica.size,
      Math.floor(replica.requestedAt),
      Math.floor(replica.receivedAt),
      [...replica.fence],
      replica.tags,
      [replica.version.time, replica.version.counter, replica.version.pop],
      Buffer.concat(chunks.map((chunk) => idBytes(chunk))),
      body,
      receivers,
    ];
  },
  (row) => (row ? offerOf(row) : undefined),
);

function offerOf(row: NonNullable<v.InferOutput<typeof offerSchema>>): OfferedReplica {
  const [sentAt, key, site, variant, status, headers, content, size, requestedAt, receivedAt, ...rest] = row;
  const [fence, tags, stamp, names, body, receivers] = rest;
  const count = Math.ceil(size / CHUNK_BYTES);
  // First of all: the size is whatever the peer says, and a list is made of that length.
  if (names.length !== count * 32)
    throw new PresageError('WIRE_SCHEMA', 'replica offer: chunks do not match the size');
  const chunks = Array.from({ length: count }, (_, i) =>
    blobHashFromBytes(names.subarray(i * 32, i * 32 + 32)),
  );
  const version: Stamp = { time: stamp[0], counter: stamp[1], pop: stamp[2] };
  return {
    sentAt,
    replica: {
      ...{ key: key as ResourceKey, site: site as SiteId, variant, status, headers, content, size },
      ...{ requestedAt, receivedAt, fence: new Map<PopId, number>(fence), tags, version, group: 0, rules: 0 },
    },
    chunks,
    body,
    receivers,
  };
}

/** Moves the times of an offer to the receiver's demand clock, so that the age stays right where clocks differ. */
export function adjustTimes(offered: OfferedReplica, now: number): OfferedReplica {
  const { sentAt, replica } = offered;
  const shift = Math.floor(now) - sentAt;
  const { requestedAt, receivedAt } = replica;
  return {
    ...{ ...offered, sentAt: sentAt + shift },
    replica: { ...replica, requestedAt: requestedAt + shift, receivedAt: receivedAt + shift },
  };
}

/**
 * Replies to the first of the requests: each is an encoded `REPLICA_OFFER`, which the receiver decodes when it needs it, or
 * the code of an error. Requests beyond them are sent again, because the reply was full.
 */
const repliesSchema = within(
  2 * REPLICA_OFFER.maxBytes,
  rows(
    // Not copied, because decoding the offer copies what is kept of it.
    v.union([v.pipe(v.instance(Uint8Array), v.maxLength(REPLICA_OFFER.maxBytes)), text(64, 1)]),
    REPLICA_REQUESTS_MAX,
  ),
);
export type ReplicaReply = Uint8Array | string;
const replicaReplies = messageCodec<typeof repliesSchema, readonly ReplicaReply[]>(
  'replica replies',
  repliesSchema,
  (replies) => replies,
  (replies) => replies,
);

/** Metadata of replicas, and how to fetch their contents. */
export const REPLICA_PROTOCOL = streamProtocol({
  ...{ name: 'replica', id: '/presage/replica/3', concurrency: 32 },
  ...{ request: replicaRequests, reply: replicaReplies },
});

/** `name` request: `[1, [key16 …]]`; reply: `[1, [[key16, key] …]]` for those that the asker may know. */
const NAMES_MAX = 32;

/** Names for key16s, between PoPs that the site allows. */
export const NAME_PROTOCOL = streamProtocol({
  ...{ name: 'name', id: '/presage/name/1', concurrency: 4 },
  request: messageCodec(
    'name request',
    v.strictTuple([v.literal(1), rows(key16, NAMES_MAX)]),
    (keys: readonly Key16[]) => [1, keys.map(idBytes)],
    ([, keys]) => keys,
  ),
  reply: messageCodec(
    'name reply',
    v.strictTuple([v.literal(1), rows(v.strictTuple([key16, text(KEY_MAX, 1)]), NAMES_MAX)]),
    (names: readonly (readonly [Key16, ResourceKey])[]) => [
      1,
      names.map(([key, name]) => [idBytes(key), name]),
    ],
    ([, names]) => names.map(([key, name]) => [key, name as ResourceKey] as const),
  ),
});
