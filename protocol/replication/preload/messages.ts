import * as v from 'valibot';
import type { ResourceKey, SiteId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { within } from '../../core/wire/limits.ts';
import { bytes, popId, regionId, rows, sha256, siteId, text, uint } from '../../core/wire/schemas.ts';
import { STORED_KEY_MAX } from '../../sites/key.ts';
import { HASH, type ListedFile, PAGE_FILES, PRELOAD_ID, PRELOADS_MAX, type Preload } from './preload.ts';
import { DETAIL_MAX, EXAMPLES_MAX, isFailureReason, type PreloadFailure, type Report } from './progress.ts';

/** Maximum number of files of one site in a preload. */
export const FILES_MAX = 2 ** 24;
/** Maximum size of an exchange, bytes. Only one for a single id has examples. */
const EXCHANGE_BYTES = 1 << 20;

const digest = (hex: string | undefined) => (hex === undefined ? null : Buffer.from(hex, 'hex'));
const id = v.pipe(text(12), v.regex(PRELOAD_ID, 'id of a preload'));

const preloadRow = v.pipe(
  v.strictTuple([
    v.strictTuple([id, siteId, v.pipe(uint(FILES_MAX), v.minValue(1)), uint(), v.nullable(regionId)]),
    v.strictTuple([v.nullable(uint()), uint(), v.boolean()]),
    v.strictTuple([uint(), popId, uint()]),
  ]),
  v.transform(
    ([
      [id, site, files, bytes, region],
      [at, until, isCancelled],
      [revision, issuer, forgetAt],
    ]): Preload => ({
      id,
      site,
      files,
      bytes,
      region: region ?? undefined,
      at: at ?? undefined,
      until,
      isCancelled,
      revision,
      issuer,
      forgetAt,
    }),
  ),
);

const packPreload = (preload: Preload) => [
  [preload.id, preload.site, preload.files, preload.bytes, preload.region ?? null],
  [preload.at ?? null, preload.until, preload.isCancelled],
  [preload.revision, preload.issuer, preload.forgetAt],
];

/** A preload on disk. */
export const PRELOAD = messageCodec('release', preloadRow, packPreload, (preload) => preload);

/** A newer version of Presage may send a reason that this one does not know. */
export const failureRow = v.pipe(
  v.strictTuple([text(32), text(DETAIL_MAX)]),
  v.transform(
    ([reason, detail]): PreloadFailure => ({ reason: isFailureReason(reason) ? reason : 'status', detail }),
  ),
);
export const packFailure = ({ reason, detail }: PreloadFailure): string[] => [reason, detail];

const reportRow = v.pipe(
  v.strictTuple([
    v.strictTuple([uint(), uint(), uint(), uint(), uint()]),
    v.nullable(sha256),
    rows(v.strictTuple([uint(), failureRow]), EXAMPLES_MAX),
  ]),
  v.transform(
    ([[pages, held, expiring, failed, bytes], proof, examples]): Report => ({
      pages,
      held,
      expiring,
      failed,
      bytes,
      proof: proof ?? undefined,
      examples: examples.map(([index, failure]) => ({ ...failure, index })),
    }),
  ),
);

const packReport = ({ pages, held, expiring, failed, bytes, proof, examples }: Report) => [
  [pages, held, expiring, failed, bytes],
  digest(proof),
  examples.map((example) => [example.index, packFailure(example)]),
];

export interface PreloadSync {
  /** Limits the call and its reply to one id. */
  readonly id: string | undefined;
  readonly preloads: readonly Preload[];
}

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

/** Exchanges the preloads of the sites that allow both PoPs. */
export const PRELOADS_PROTOCOL = streamProtocol({
  name: 'releases',
  id: '/presage/releases/1',
  concurrency: 8,
  request: messageCodec(
    'releases',
    v.strictTuple([v.nullable(id), rows(preloadRow, PRELOADS_MAX)]),
    (call: PreloadSync) => [call.id ?? null, call.preloads.map(packPreload)],
    ([only, preloads]): PreloadSync => ({ id: only ?? undefined, preloads }),
  ),
  reply: messageCodec(
    'reports on preloads',
    within(
      EXCHANGE_BYTES,
      v.strictTuple([
        uint(),
        uint(),
        uint(),
        uint(),
        rows(v.strictTuple([preloadRow, reportRow]), PRELOADS_MAX),
      ]),
    ),
    ({ room, pendingBytes, bytesPerSecond, preloads }: PreloadPopReport) => [
      room.bytes,
      room.replicas,
      pendingBytes,
      bytesPerSecond,
      preloads.map(({ preload, report }) => [packPreload(preload), packReport(report)]),
    ],
    ([bytes, replicas, pendingBytes, bytesPerSecond, preloads]): PreloadPopReport => ({
      room: { bytes, replicas },
      pendingBytes,
      bytesPerSecond,
      preloads: preloads.map(([preload, report]) => ({ preload, report })),
    }),
  ),
});

/** Names a page or a file of a preload by its number. */
export interface Place {
  readonly id: string;
  readonly site: SiteId;
  readonly index: number;
  /** The revision that the caller has. */
  readonly revision: number;
}

const PLACE = messageCodec(
  'place in a preload',
  v.strictTuple([id, siteId, uint(FILES_MAX), uint()]),
  (place: Place) => [place.id, place.site, place.index, place.revision],
  ([id, site, index, revision]): Place => ({ id, site, index, revision }),
);

const fileHash = v.pipe(
  bytes(64),
  v.transform((hash) => Buffer.from(hash).toString('hex')),
  v.regex(HASH, 'hash of a file'),
);
const field = v.nullable(v.pipe(text(512), v.regex(/^[ -~]*$/, 'value of a header')));

/** A page of a list, as it is sent and stored. */
export const PAGE = messageCodec(
  'page of a preload',
  rows(v.strictTuple([text(STORED_KEY_MAX, 1), v.boolean(), v.nullable(fileHash), field, field]), PAGE_FILES),
  (files: readonly ListedFile[]) =>
    files.map((file) => [
      file.key,
      file.isHttps,
      digest(file.hash),
      file.accept ?? null,
      file.acceptEncoding ?? null,
    ]),
  (files): readonly ListedFile[] =>
    files.map(([key, isHttps, hash, accept, acceptEncoding]) => ({
      key: key as ResourceKey,
      isHttps,
      hash: hash ?? undefined,
      accept: accept ?? undefined,
      acceptEncoding: acceptEncoding ?? undefined,
    })),
);

/** Requests a page of the list. The reply is empty if the PoP does not have it. */
export const PRELOAD_PAGE_PROTOCOL = streamProtocol({
  name: 'release-page',
  id: '/presage/release-page/1',
  concurrency: 8,
  request: PLACE,
  reply: PAGE,
});

export type FileReply =
  /** The caller can pull this variant. `size` is that of the whole file. */
  | { readonly kind: 'held'; readonly variant: string; readonly size: number }
  /** Any PoP would fail in this way. */
  | { readonly kind: 'failed'; readonly failure: PreloadFailure }
  /** The caller asks again. */
  | { readonly kind: 'pending' }
  /** The caller asks another PoP. */
  | { readonly kind: 'declined' };

function packFileReply(reply: FileReply): unknown[] {
  if (reply.kind === 'held') return [0, reply.variant, reply.size];
  return reply.kind === 'failed' ? [1, packFailure(reply.failure)] : [2, reply.kind === 'pending'];
}

/** Asks a PoP to get a file of a preload into its own store, if necessary from the origin. */
export const PRELOAD_FILE_PROTOCOL = streamProtocol({
  name: 'release-file',
  id: '/presage/release-file/1',
  concurrency: 64,
  request: PLACE,
  reply: messageCodec(
    'file of a preload',
    v.union([
      v.strictTuple([v.literal(0), text(2_048), uint()]),
      v.strictTuple([v.literal(1), failureRow]),
      v.strictTuple([v.literal(2), v.boolean()]),
    ]),
    packFileReply,
    (reply): FileReply => {
      if (reply[0] === 0) return { kind: 'held', variant: reply[1], size: reply[2] };
      if (reply[0] === 1) return { kind: 'failed', failure: reply[1] };
      return reply[1] ? { kind: 'pending' } : { kind: 'declined' };
    },
  ),
});
