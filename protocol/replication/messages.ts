import * as v from 'valibot';
import { PresageError } from '../core/errors.ts';
import {
  type BlobHash,
  blobHashFromBytes,
  idBytes,
  type Key16,
  type PopId,
  type ResourceKey,
  type SiteId,
} from '../core/ids.ts';
import { CHUNK_BYTES } from '../core/ports/blobs.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { TRACEPARENT_LENGTH } from '../core/ports/tracer.ts';
import type { Replica, ReplicaSignature, Stamp } from '../core/replica.ts';
import { isWellFormed } from '../core/slices.ts';
import { type Codec, messageCodec } from '../core/wire/codec.ts';
import { replicaFields, replicaStatus, replicaTags } from '../core/wire/http-metadata.ts';
import { within } from '../core/wire/limits.ts';
import { blobHash, bytes, key16, popId, rows, text, uint } from '../core/wire/schemas.ts';
import { packedHeaders } from './client-headers.ts';
import { packSignature, signatureSchema } from './provenance/signature.ts';

/** Maximum length of a canonical key in messages, characters. Resources with longer keys are not replicated. */
export const KEY_MAX = 4_096;
const ISSUERS_MAX = 1_024;
/** Size up to which a body is always sent inline with its offer. This saves a round trip for most web resources. */
export const INLINE_BYTES = 64 * 1024;
/** Size at which a reply takes no further offers, bytes, because the receiver handles a reply synchronously. */
export const REPLICA_REPLY_BYTES = 256 * 1024;

export const RECEIVERS_MAX = 8;
/** Maximum number of replica requests per call. */
export const REPLICA_REQUESTS_MAX = 64;

/** `[key16, variant | nil, [key, site] | nil, damaged | nil, arriving, maxAgeMs | nil, traceparent | nil, purpose | nil]` */
const REQUEST_FIELDS_7 = [
  key16,
  v.nullable(text(2_048)),
  v.nullable(v.strictTuple([text(KEY_MAX, 1), text(64, 1)])),
  v.nullable(uint(0xffff_ffff)),
  v.boolean(),
  v.nullable(uint()),
  v.nullable(text(TRACEPARENT_LENGTH)),
  v.nullable(v.pipe(text(5), v.picklist(['range', 'copy', 'relay']))),
] as const;
const request7Schema = v.strictTuple(REQUEST_FIELDS_7);
/** Version 8 appends `inlineBytes | nil`. */
const request8Schema = v.strictTuple([...REQUEST_FIELDS_7, v.nullable(uint(CHUNK_BYTES))]);
/** Version 10 appends the headers of `fetchOnBehalf`, or nil. */
const requestSchema = v.strictTuple([...request8Schema.items, v.nullable(packedHeaders)]);
type RequestSchema = typeof requestSchema | typeof request8Schema | typeof request7Schema;

interface FetchOnBehalf {
  readonly key: ResourceKey;
  readonly site: SiteId;
  /** The `packedHeaders` that the caller would send to the origin, without credentials. Earlier releases state none. */
  readonly headers?: string | undefined;
}

export interface ReplicaRequest {
  readonly key16: Key16;
  /** If undefined, the newest variant is requested. */
  readonly variant: string | undefined;
  /** Lets the receiver, as the parent of the file, request a slice or a refresh from the origin. */
  readonly fetchOnBehalf?: FetchOnBehalf | undefined;
  /** Index of a chunk from the receiver that did not match its hash. */
  readonly damaged?: number | undefined;
  /** Whether the receiver may offer a replica that it is still fetching. */
  readonly arriving?: boolean;
  /** Maximum time since the origin sent or confirmed the replica, demand ms. A parent revalidates an older one. */
  readonly maxAgeMs?: number | undefined;
  /** Set if the request is part of a trace. */
  readonly traceparent?: string | undefined;
  /**
   * - `range`: has no effect. PoPs of 0.1 send it.
   * - `copy`: a holder may delay its reply, so that the PoPs that replicate a file keep their order for all slices.
   * - `relay`: a PoP that is pulling the replica replies when it can forward it.
   */
  readonly purpose?: 'range' | 'copy' | 'relay' | undefined;
  /** Raises the size up to which the body is sent inline, to at most one chunk. It has no effect in a batch. */
  readonly inlineBytes?: number | undefined;
  /** Whether an inline body may be compressed. The version of the protocol says so, and no field. */
  readonly acceptsZstd?: boolean;
}

/** Whether a replica is older than a request allows. */
export const isTooOld = (
  { receivedAt }: Pick<Replica, 'receivedAt'>,
  { maxAgeMs }: Pick<ReplicaRequest, 'maxAgeMs'>,
  now: number,
): boolean => maxAgeMs !== undefined && now - receivedAt > maxAgeMs;

function packRequest(request: ReplicaRequest): unknown[] {
  const { variant, fetchOnBehalf, damaged, arriving = false, maxAgeMs, traceparent, purpose } = request;
  return [
    idBytes(request.key16),
    variant ?? null,
    fetchOnBehalf ? [fetchOnBehalf.key, fetchOnBehalf.site] : null,
    damaged ?? null,
    arriving,
    maxAgeMs ?? null,
    traceparent ?? null,
    purpose ?? null,
  ];
}

const packRequest8 = (request: ReplicaRequest): unknown[] => [
  ...packRequest(request),
  request.inlineBytes ?? null,
];

const packRequest10 = (request: ReplicaRequest): unknown[] => [
  ...packRequest8(request),
  request.fetchOnBehalf?.headers ?? null,
];

function requestOf(row: v.InferOutput<RequestSchema>): ReplicaRequest {
  const [
    key,
    variant,
    fetchOnBehalf,
    damaged,
    arriving,
    maxAgeMs,
    traceparent,
    purpose,
    inlineBytes,
    headers,
  ] = row;
  return {
    key16: key,
    variant: variant ?? undefined,
    fetchOnBehalf: fetchOnBehalf
      ? {
          key: fetchOnBehalf[0] as ResourceKey,
          site: fetchOnBehalf[1] as SiteId,
          headers: headers ?? undefined,
        }
      : undefined,
    damaged: damaged ?? undefined,
    arriving,
    maxAgeMs: maxAgeMs ?? undefined,
    traceparent: traceparent ?? undefined,
    purpose: purpose ?? undefined,
    inlineBytes: inlineBytes ?? undefined,
  };
}

const requestsCodec = (
  schema: RequestSchema,
  pack: (request: ReplicaRequest) => unknown[],
  implied?: Partial<ReplicaRequest>,
): Codec<readonly ReplicaRequest[]> =>
  messageCodec(
    'replica requests',
    rows(schema, REPLICA_REQUESTS_MAX),
    (requests: readonly ReplicaRequest[]) => requests.map(pack),
    (list) => list.map((row) => Object.assign(requestOf(row), implied)),
  );

/** Whether a response may be replicated to other PoPs. One that sets a cookie may be meant for a single client. */
export const isShareable = (fields: Replica['headers']): boolean =>
  fields.every(([name]) => name !== 'set-cookie');

const stampSchema = v.strictTuple([uint(), uint(0xffff_ffff), popId]);
export const fenceSchema = rows(v.strictTuple([popId, uint()]), ISSUERS_MAX);

/**
 * `[sentAt, key, site, variant, status, headers, content, size, requestedAt, receivedAt, fence, tags, stamp, chunks,
 * body, receivers, signature]`, or nil if there is no such replica. `chunks` are the concatenated chunk hashes.
 */
const offerSchema = (inlineBytes: number) =>
  v.nullable(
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
      replicaTags,
      stampSchema,
      bytes(1 << 20),
      v.union([bytes(inlineBytes), text(64, 1)]),
      rows(popId, RECEIVERS_MAX),
      signatureSchema,
    ]),
  );

/** A replica as a peer offers it, with the hashes of its chunks. */
export interface OfferedReplica {
  /** Demand time of the sender, ms. The times of the replica use the same clock. */
  readonly sentAt: number;
  readonly replica: Omit<Replica, 'source' | 'key16'>;
  readonly chunks: readonly BlobHash[];
  /**
   * The content itself, if it is small enough for the request, else the token to fetch it with. On the wire, content that
   * is shorter than the size of its replica is compressed with zstd.
   */
  readonly body: Uint8Array | string;
  /** PoPs that are fetching the same blob from the sender, and can serve the chunks that they already have. */
  readonly receivers: readonly PopId[];
  readonly signature: ReplicaSignature;
}

function packOffer(offer: OfferedReplica | undefined): unknown {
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
    packSignature(offer.signature),
  ];
}

const offerCodec = (inlineBytes: number): Codec<OfferedReplica | undefined> =>
  messageCodec('replica offer', offerSchema(inlineBytes), packOffer, (row) =>
    row ? offerOf(row) : undefined,
  );

/** An offer, or `undefined` if the sender holds no such replica. */
export const REPLICA_OFFER = offerCodec(CHUNK_BYTES);
/** Requests of version 7 cannot ask for more inline bytes, so their offers are a subset of today's. */
export const REPLICA_OFFER_7 = offerCodec(INLINE_BYTES);

function offerOf(row: NonNullable<v.InferOutput<ReturnType<typeof offerSchema>>>): OfferedReplica {
  const [sentAt, key, site, variant, status, headers, content, size, requestedAt, receivedAt, ...rest] = row;
  const [fence, tags, stamp, names, body, receivers, signature] = rest;
  const count = Math.ceil(size / CHUNK_BYTES);
  // Check this before allocating, because the peer controls `size` and with it the length of the list.
  if (names.length !== count * 32)
    throw new PresageError('WIRE_SCHEMA', 'replica offer: chunks do not match the size');
  if (!isWellFormed({ key: key as ResourceKey, variant, status, headers, size }))
    throw new PresageError('WIRE_SCHEMA', 'replica offer: invalid head or slice');
  const chunks = Array.from({ length: count }, (_, i) =>
    blobHashFromBytes(names.subarray(i * 32, i * 32 + 32)),
  );
  const version: Stamp = { time: stamp[0], counter: stamp[1], pop: stamp[2] };
  return {
    sentAt,
    replica: {
      key: key as ResourceKey,
      site: site as SiteId,
      variant,
      status,
      headers,
      content,
      size,
      requestedAt,
      receivedAt,
      fence: new Map<PopId, number>(fence),
      tags,
      version,
      group: 0,
      rules: 0,
    },
    chunks,
    body,
    receivers,
    signature,
  };
}

/** Moves the times of an offer to the receiver's demand clock, so that the age stays right where clocks differ. */
export function adjustTimes(offered: OfferedReplica, now: number): OfferedReplica {
  const { sentAt, replica } = offered;
  const shift = Math.floor(now) - sentAt;
  const { requestedAt, receivedAt } = replica;
  return {
    ...offered,
    sentAt: sentAt + shift,
    replica: { ...replica, requestedAt: requestedAt + shift, receivedAt: receivedAt + shift },
  };
}

/** An encoded `REPLICA_OFFER`, which the caller decodes lazily, also with its `clientHeaders`; or an error code. */
export type ReplicaReply = Uint8Array | [offer: Uint8Array, clientHeaders: string] | string;

export function replyWith(offer: OfferedReplica | undefined): ReplicaReply {
  const encoded = REPLICA_OFFER.encode(offer);
  const clientHeaders = offer?.replica.clientHeaders;
  return clientHeaders === undefined ? encoded : [encoded, clientHeaders];
}

/** Reverses `replyWith`. Throws `WIRE_*`. */
export function offerIn(reply: Exclude<ReplicaReply, string>): OfferedReplica | undefined {
  if (!Array.isArray(reply)) return REPLICA_OFFER.decode(reply);
  const offered = REPLICA_OFFER.decode(reply[0]);
  return offered && { ...offered, replica: { ...offered.replica, clientHeaders: reply[1] } };
}

/** One reply per request, in order. A full message has fewer replies than requests, and the caller resends the rest. */
function repliesCodec(
  { maxBytes }: Codec<unknown>,
  hasClientHeaders = false,
): Codec<readonly ReplicaReply[]> {
  // No copy is needed here, because decoding the offer copies the parts that are kept.
  const offer = v.pipe(v.instance(Uint8Array), v.maxLength(maxBytes));
  const forms = [offer, text(64, 1), ...(hasClientHeaders ? [v.strictTuple([offer, packedHeaders])] : [])];
  return messageCodec(
    'replica replies',
    within(2 * REPLICA_OFFER_7.maxBytes, rows(v.union(forms), REPLICA_REQUESTS_MAX)),
    (replies: readonly ReplicaReply[]) =>
      hasClientHeaders ? replies : replies.map((reply) => (Array.isArray(reply) ? reply[0] : reply)),
    (replies) => replies,
  );
}

/** Has the messages of version 8. A PoP that speaks it offers only replicas that satisfy edition 1 of `SHARING_RULES`. */
const REPLICA_PROTOCOL_9 = streamProtocol({
  name: 'replica',
  id: '/presage/replica/9',
  concurrency: 48,
  request: requestsCodec(request8Schema, packRequest8),
  reply: repliesCodec(REPLICA_OFFER),
});

/** Adds the headers of clients. A PoP that speaks it offers only replicas that satisfy edition 2 of `SHARING_RULES`. */
const REPLICA_PROTOCOL_10 = {
  ...REPLICA_PROTOCOL_9,
  id: '/presage/replica/10',
  request: requestsCodec(requestSchema, packRequest10),
  reply: repliesCodec(REPLICA_OFFER, true),
};

/** Compresses inline bodies. A PoP that speaks it offers only replicas that satisfy edition 3 of `SHARING_RULES`. */
const REPLICA_PROTOCOL_11 = {
  ...REPLICA_PROTOCOL_10,
  id: '/presage/replica/11',
  request: requestsCodec(requestSchema, packRequest10, { acceptsZstd: true }),
};

/** Returns the edition of `SHARING_RULES` that the offers of a PoP satisfy. */
export const sharingRulesOf = (speaks: (protocol: typeof REPLICA_PROTOCOL_9) => boolean): number =>
  [REPLICA_PROTOCOL_9, REPLICA_PROTOCOL_10, REPLICA_PROTOCOL_11].findLastIndex(speaks) + 1;

/** Metadata of replicas, and their bodies or how to fetch them. */
export const REPLICA_PROTOCOL = streamProtocol({
  ...REPLICA_PROTOCOL_11,
  older: [
    REPLICA_PROTOCOL_10,
    REPLICA_PROTOCOL_9,
    { ...REPLICA_PROTOCOL_9, id: '/presage/replica/8' },
    {
      name: 'replica',
      id: '/presage/replica/7',
      concurrency: 32,
      request: requestsCodec(request7Schema, packRequest),
      reply: repliesCodec(REPLICA_OFFER_7),
    },
  ],
});

/** Maximum number of key16s per request. */
export const NAMES_MAX = 32;

/** Resolves key16s to canonical keys. The reply omits those whose site does not allow the calling PoP. */
export const NAME_PROTOCOL = streamProtocol({
  name: 'name',
  id: '/presage/name/1',
  concurrency: 4,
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
