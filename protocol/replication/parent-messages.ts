import * as v from 'valibot';
import type { PopId, ResourceKey, SiteId } from '../core/ids.ts';
import { PIECE_BYTES } from '../core/ports/blobs.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { TRACEPARENT_LENGTH } from '../core/ports/tracer.ts';
import type { PurgeFence, Replica } from '../core/replica.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { replicaFields } from '../core/wire/http-metadata.ts';
import { popId, rows, siteId, text, uint } from '../core/wire/schemas.ts';
import { fenceSchema, KEY_MAX } from './messages.ts';
import { SOURCES_MAX } from './provenance/signature.ts';

/** Maximum number of responses that are open between a child and a parent. */
export const RESPONSES_MAX = 256;
/** Longest silence of a parent during a response, real ms. */
export const HEARTBEAT_MS = 1_000;
/** The time of a PoP whose own way to the origin fails, ms. */
export const UNREACHABLE_MS = 3_600_000;
export const ORIGIN_TIMES_MAX = 4_096;

type Fields = Replica['headers'];

/** Describes a client's request that goes without its cookies; see `node/http/misses/markers.ts`. */
export interface Stripped {
  /** See `hasPersonalCookies`. */
  readonly isPersonal: boolean;
  /** The response that it must get, unless `stripCookies` applies. */
  readonly expected?: { readonly length: number; readonly fingerprint: string } | undefined;
}

const DISCARDED = ['refused', 'different', 'inconclusive'] as const;
/** Why the response to a stripped request is of no use: it cannot be shared, differs from the marker, or proves nothing. */
export type Discarded = (typeof DISCARDED)[number];

/** A GET that a child leaves to its parent, as the origin would get it before `rewrite` and `requestHeaders`. */
export interface ChildRequest {
  readonly key: ResourceKey;
  /** The client's spelling of the path and query in `key`. */
  readonly path: string;
  /** The rules that have shaped the request; see `EffectiveRules.configHash`. */
  readonly configHash: string;
  readonly headers: Fields;
  readonly isBackground: boolean;
  readonly stripped: Stripped | undefined;
  readonly traceparent?: string | undefined;
}

/** Starts a response, or lets an open one continue. The child chooses the id. */
export interface ChildCall {
  readonly id: number;
  /** The position in the body from which the parent must wait for the next call. */
  readonly until: number;
  readonly request?: ChildRequest | undefined;
}

export interface ParentHead {
  readonly kind: 'head';
  /** Below 200 for an interim response. */
  readonly status: number;
  /** Without Content-Length. */
  readonly headers: Fields;
  readonly length: number | undefined;
  readonly framed: boolean;
  /** Time since the origin sent the response for another request, demand ms. Undefined if it is the answer to this one. */
  readonly sharedForMs: number | undefined;
  /** The purges that the parent had applied when the request arrived. Undefined if no byte is older than the request. */
  readonly fence: PurgeFence | undefined;
}

/** `sources` precede the bytes that the parent has from other PoPs. */
type Notice = ParentHead | { readonly kind: 'sources'; readonly pops: readonly PopId[] };

/** What a parent sends before its reply. A piece without bytes is a heartbeat. */
export type ParentPart = Notice | Uint8Array | { readonly kind: 'zstd'; readonly piece: Uint8Array };

/** The trailers of a complete response, or why there is none. */
export type ParentEnd = Fields | Discarded;

export const PARENT_NOTICE = messageCodec(
  'parent notice',
  v.union([
    v.strictTuple([rows(popId, SOURCES_MAX)]),
    v.strictTuple([
      v.pipe(uint(999), v.minValue(102)),
      replicaFields,
      v.nullable(uint()),
      v.boolean(),
      v.nullable(uint()),
      v.nullable(fenceSchema),
    ]),
  ]),
  (notice: Notice) => {
    if (notice.kind === 'sources') return [notice.pops];
    const { status, headers, length, framed, sharedForMs, fence } = notice;
    return [status, headers, length ?? null, framed, sharedForMs ?? null, fence ? [...fence] : null];
  },
  (row): Notice => {
    if (row.length === 1) return { kind: 'sources', pops: row[0] };
    const [status, headers, length, framed, sharedForMs, fence] = row;
    return {
      kind: 'head',
      status,
      headers,
      length: length ?? undefined,
      framed,
      sharedForMs: sharedForMs ?? undefined,
      fence: fence ? new Map(fence) : undefined,
    };
  },
);

/** Precedes a piece of a body. No MessagePack message begins with this byte, and decoding one would copy the piece. */
const PIECE = Uint8Array.of(0xc1);
/** Precedes a piece that is compressed for the transport. It is MessagePack's nil, and notices are arrays. */
const ZSTD_PIECE = Uint8Array.of(0xc0);

export function encodePart(part: ParentPart): readonly Uint8Array[] {
  if (part instanceof Uint8Array) return [PIECE, part];
  return part.kind === 'zstd' ? [ZSTD_PIECE, part.piece] : [PARENT_NOTICE.encode(part)];
}

/** Throws `WIRE_*`. */
export function decodePart(bytes: Uint8Array): ParentPart {
  if (bytes[0] === PIECE[0]) return bytes.subarray(1);
  return bytes[0] === ZSTD_PIECE[0]
    ? { kind: 'zstd', piece: bytes.subarray(1) }
    : PARENT_NOTICE.decode(bytes);
}

const requestSchema = v.strictTuple([
  text(KEY_MAX, 1),
  text(KEY_MAX, 1),
  text(64),
  replicaFields,
  v.boolean(),
  v.nullable(v.strictTuple([v.boolean(), v.nullable(v.strictTuple([uint(), text(256)]))])),
  v.nullable(text(TRACEPARENT_LENGTH)),
]);

function packRequest({
  key,
  path,
  configHash,
  headers,
  isBackground,
  stripped,
  traceparent,
}: ChildRequest): unknown {
  const expected = stripped?.expected ? [stripped.expected.length, stripped.expected.fingerprint] : null;
  const packed = stripped ? [stripped.isPersonal, expected] : null;
  return [key, path, configHash, headers, isBackground, packed, traceparent ?? null];
}

function requestOf(row: v.InferOutput<typeof requestSchema>): ChildRequest {
  const [key, path, configHash, headers, isBackground, packed, traceparent] = row;
  const expected = packed?.[1] ? { length: packed[1][0], fingerprint: packed[1][1] } : undefined;
  return {
    key: key as ResourceKey,
    path,
    configHash,
    headers,
    isBackground,
    stripped: packed ? { isPersonal: packed[0], expected } : undefined,
    traceparent: traceparent ?? undefined,
  };
}

/**
 * Streams the response to a miss from the cache of a parent. Like the site's setting, it is named `shield`. A child
 * cannot confirm such a response, so this protocol and `ORIGIN_TIME_PROTOCOL` are replaced with each `SHARING_RULES`.
 */
export const PARENT_PROTOCOL = streamProtocol({
  name: 'shield',
  id: '/presage/shield/3',
  concurrency: 2 * RESPONSES_MAX,
  partBytes: Math.max(PIECE.length + PIECE_BYTES, PARENT_NOTICE.maxBytes),
  request: messageCodec(
    'child call',
    v.strictTuple([uint(), uint(), v.nullable(requestSchema)]),
    ({ id, until, request }: ChildCall) => [id, until, request ? packRequest(request) : null],
    ([id, until, row]): ChildCall => ({ id, until, request: row ? requestOf(row) : undefined }),
  ),
  reply: messageCodec(
    'end of a response',
    v.union([v.pipe(text(12), v.picklist(DISCARDED)), replicaFields]),
    (end: ParentEnd) => end,
    (end): ParentEnd => end,
  ),
});

/** The least time to the first byte of a site's origin, ms: that of a PoP, and that of all PoPs in its place. */
export type OriginTime = readonly [site: SiteId, ownMs: number | null, placeMs: number];

const timesSchema = rows(
  v.strictTuple([siteId, v.nullable(uint(UNREACHABLE_MS)), uint(UNREACHABLE_MS)]),
  ORIGIN_TIMES_MAX,
);

/** Tells a PoP the times that have changed. After a new connection, both tell all of theirs. */
export const ORIGIN_TIME_PROTOCOL = streamProtocol({
  name: 'origin-time',
  id: '/presage/origin-time/3',
  concurrency: 16,
  request: messageCodec(
    'origin times',
    v.strictTuple([timesSchema, v.boolean()]),
    ({ times, areAll }: { readonly times: readonly OriginTime[]; readonly areAll: boolean }) => [
      times,
      areAll,
    ],
    ([times, areAll]) => ({ times, areAll }),
  ),
  reply: messageCodec(
    'origin times in return',
    timesSchema,
    (times: readonly OriginTime[]) => times,
    (times) => times,
  ),
});
