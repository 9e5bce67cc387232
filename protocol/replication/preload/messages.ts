import * as v from 'valibot';
import type { ResourceKey } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { merged, optional, orUndefined, record, variants } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import { branded, converted, same, type Value, type Wire } from '../../core/wire/packing.ts';
import { bytes, hex, popId, regionId, rows, sha256, siteId, text, uint } from '../../core/wire/schemas.ts';
import { STORED_KEY_MAX } from '../../sites/key.ts';
import { HASH, type ListedFile, PAGE_FILES, PRELOAD_ID, PRELOADS_MAX, type Preload } from './preload.ts';
import { DETAIL_MAX, EXAMPLES_MAX, isFailureReason, type PreloadFailure, type Report } from './progress.ts';

/** Maximum number of files of one site in a preload. */
export const FILES_MAX = 2 ** 24;
/** Maximum size of an exchange, bytes. Only one for a single id has examples. */
const EXCHANGE_BYTES = 1 << 20;

const id = v.pipe(text(12), v.regex(PRELOAD_ID, 'id of a preload'));

const preloadRow: Wire<Preload> = record({
  content: merged({
    id,
    site: siteId,
    files: v.pipe(uint(FILES_MAX), v.minValue(1)),
    bytes: uint(),
    region: orUndefined(regionId),
  }),
  schedule: merged({ at: orUndefined(uint()), until: uint(), isCancelled: v.boolean() }),
  history: merged({ revision: uint(), issuer: popId, forgetAt: uint() }),
});

/** A preload on disk. */
export const PRELOAD = messageCodec('release', preloadRow);

/** A newer version of Presage may send a reason that this one does not know. */
const reason = converted(
  text(32),
  (name): PreloadFailure['reason'] => (isFailureReason(name) ? name : 'status'),
  same,
);
const failureFields = { reason, detail: text(DETAIL_MAX) };
export const failureRow: Wire<PreloadFailure> = record(failureFields);

const reportRow: Wire<Report> = record({
  counts: merged({ pages: uint(), held: uint(), expiring: uint(), failed: uint(), bytes: uint() }),
  proof: orUndefined(sha256),
  examples: rows(record({ index: uint(), failure: merged(failureFields) }), EXAMPLES_MAX),
});

const preloadSync = record({
  /** Limits the call and its reply to one id. */
  id: orUndefined(id),
  preloads: rows(preloadRow, PRELOADS_MAX),
});

/** The preloads of a PoP, and what it can take on. */
export interface PreloadPopReport {
  /** See `KeptReplicas.room`. */
  readonly room: { readonly bytes: number; readonly replicas: number };
  /** Bytes that it has yet to replicate for preloads that are not in this report. */
  readonly pendingBytes: number;
  /** Its limit for replication. */
  readonly bytesPerSecond: number;
  readonly preloads: readonly { readonly preload: Preload; readonly report: Report }[];
}

const popReport = converted(
  record({
    bytes: uint(),
    replicas: uint(),
    pendingBytes: uint(),
    bytesPerSecond: uint(),
    preloads: rows(record({ preload: preloadRow, report: reportRow }), PRELOADS_MAX),
  }),
  ({ bytes, replicas, ...report }): PreloadPopReport => ({ room: { bytes, replicas }, ...report }),
  ({ room, ...report }) => ({ ...room, ...report }),
);

/** Exchanges the preloads of the sites that allow both PoPs. */
export const PRELOADS_PROTOCOL = streamProtocol({
  name: 'releases',
  id: '/presage/releases/1',
  concurrency: 8,
  request: messageCodec('releases', preloadSync),
  reply: messageCodec('reports on preloads', within(EXCHANGE_BYTES, popReport)),
});

const placeFields = {
  id,
  site: siteId,
  index: uint(FILES_MAX),
  /** The revision that the caller has. */
  revision: uint(),
};
const place = record(placeFields);
/** Names a page or a file of a preload by its number. */
export type Place = Value<typeof place>;

const field = orUndefined(v.pipe(text(512), v.regex(/^[ -~]*$/, 'value of a header')));

const listedFile: Wire<ListedFile> = record({
  key: branded<ResourceKey>(text(STORED_KEY_MAX, 1)),
  isHttps: v.boolean(),
  hash: orUndefined(v.pipe(hex(bytes(64)), v.regex(HASH, 'hash of a file'))),
  accept: field,
  acceptEncoding: field,
});

/** A page of a list, as it is sent and stored. */
export const PAGE = messageCodec('page of a preload', rows(listedFile, PAGE_FILES));

/** Requests a page of the list of a preload's files. The reply is empty if the PoP does not have it. */
export const PRELOAD_PAGE_PROTOCOL = streamProtocol({
  name: 'release-page',
  id: '/presage/release-page/2',
  concurrency: 8,
  request: messageCodec('place in a preload', place),
  reply: PAGE,
});

const fileReply = variants('kind', {
  /** The caller can pull this variant. `size` is that of the whole file. */
  held: { code: v.literal(0), variant: text(2_048), size: uint() },
  /** Any PoP would fail in this way. */
  failed: { code: v.literal(1), failure: failureRow },
  absent: { code: v.literal(2), isPending: v.boolean() },
});

export type FileReply =
  | Exclude<Value<typeof fileReply>, { kind: 'absent' }>
  /** The caller asks again. */
  | { readonly kind: 'pending' }
  /** The caller asks another PoP. */
  | { readonly kind: 'declined' };

const fileAnswer = converted(
  fileReply,
  (reply): FileReply =>
    reply.kind === 'absent' ? { kind: reply.isPending ? 'pending' : 'declined' } : reply,
  (reply) =>
    reply.kind === 'held' || reply.kind === 'failed'
      ? reply
      : { kind: 'absent' as const, isPending: reply.kind === 'pending' },
);

const fileRequest = record({
  place: merged(placeFields),
  /** Whether the head of a sliced file is enough, because the caller reads the slices while they arrive. */
  readsAlong: optional(v.boolean()),
});
export type FileRequest = Value<typeof fileRequest>;

/** Asks a PoP to get a file of a preload into its own store, if necessary from the origin. */
export const PRELOAD_FILE_PROTOCOL = streamProtocol<FileRequest, FileReply>({
  name: 'release-file',
  id: '/presage/release-file/2',
  concurrency: 64,
  request: messageCodec('request for a file of a preload', fileRequest),
  reply: messageCodec('file of a preload', fileAnswer),
});

export const LOADING_MAX = 16;

const loadingFile = record({
  site: siteId,
  key: branded<ResourceKey>(text(STORED_KEY_MAX, 1)),
  isHttps: v.boolean(),
  size: uint(),
  bytes: uint(),
  /** Undefined for the origin. */
  source: orUndefined(popId),
  bytesPerSecond: uint(),
});
export type LoadingFile = Value<typeof loadingFile>;

/** Asks a PoP how far the large files of a preload have come that are arriving there. */
export const PRELOAD_LOADING_PROTOCOL = streamProtocol<string, readonly LoadingFile[]>({
  name: 'release-loading',
  id: '/presage/release-loading/1',
  concurrency: 8,
  request: messageCodec('id of a preload', id),
  reply: messageCodec('arriving files of a preload', rows(loadingFile, LOADING_MAX)),
});
