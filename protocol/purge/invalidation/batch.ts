import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { orUndefined, record } from '../../core/wire/fields.ts';
import { converted, type Value } from '../../core/wire/packing.ts';
import { bytes, hex, mapOf, popId, rows, text, uint } from '../../core/wire/schemas.ts';
import { SIGNATURE_BYTES, type Sign, type Verify } from '../notices/notice.ts';
import { type IssuedPurge, PURGE_KINDS, targetOf } from './purge.ts';

// The life of a purge. A site may purge all day for years, so no PoP can keep every purge in memory. But a fence protects
// only against the purges that a PoP knows. So a purge passes three stages:
//
// 1. It is a *notice*: signed, sent and acknowledged on its own.
// 2. Its issuer signs it again in a *batch* of its oldest purges. The batches of an issuer form a *series* that is numbered
//    without gaps, so one number says which of them a PoP has. They replace the notices, and take little memory.
// 3. A PoP deletes all that some batches match from its disks, as Varnish's ban lurker does, and then *forgets* them. They
//    stay in its archive for some days, for PoPs that are absent.
//
// Each way by which old content could return after that is closed:
//
// - A fetch or transfer that began before a forgotten purge is not stored.
// - A replica is accepted only from a peer that has all forgotten batches, and has therefore checked it against them.
// - Each disk records what has been applied to it. For an older disk, the batches are read from the archive again.
// - If batches are in no archive any more, all responses of their sites are deleted, but only at the PoP that missed them.
//
// An issuer may have been restored from a backup, and must not use a number twice. So after a start, it continues its series
// only if it has compared it with every member. Otherwise it begins another one.

/** Maximum number of purges in a batch. */
export const BATCH_PURGES = 1_024;
/** Maximum number of series of all issuers. */
export const SERIES_MAX = 4_096;
/** Maximum number of batches in a reply. */
export const REPLY_BATCHES = 8;
/** Maximum number of sites that a batch names. */
export const BATCH_SITES = 2_048;
/** `seq (8) | kind (1) | soft (1) | length (2) | site (8) | scope (16)` */
const ROW = { kind: 8, soft: 9, length: 10, site: 12, scope: 20, bytes: 36 };
/** Size of a full batch with few sites, bytes. */
export const BATCH_BYTES = BATCH_PURGES * ROW.bytes;
/** Prefix of the signed bytes, so that no other signature of a PoP passes for that of a batch. */
const DOMAIN = Buffer.from('presage purge batch 1\0', 'latin1');

/** An issuer, a dot, and a random number. */
export type SeriesId = string;
/** For each series, the number of the last batch. */
export type Progress = ReadonlyMap<SeriesId, number>;

export interface PurgeBatch {
  readonly issuer: PopId;
  /** Tells the series of one issuer apart. */
  readonly nonce: number;
  /** From 1. */
  readonly number: number;
  /** Hashes of the sites that the series has purged so far. Undefined if there are too many. */
  readonly sites: readonly string[] | undefined;
  /** Highest number among the purges of the series so far. */
  readonly lastSeq: number;
  readonly purges: readonly IssuedPurge[];
}

export type SignedBatch = readonly [bytes: Uint8Array, signature: Uint8Array];

export const seriesOf = ({ issuer, nonce }: Pick<PurgeBatch, 'issuer' | 'nonce'>): SeriesId =>
  `${issuer}.${nonce}`;

export const issuerOf = (series: SeriesId): PopId => series.slice(0, series.indexOf('.')) as PopId;

/** Returns the series of which `other` has more batches. */
export const seriesBehind = (progress: Progress, other: Progress): SeriesId[] =>
  [...other].flatMap(([series, last]) => (last > (progress.get(series) ?? 0) ? [series] : []));

function packPurges(purges: readonly IssuedPurge[]): Buffer {
  const packed = Buffer.alloc(purges.length * ROW.bytes);
  for (const [index, { seq, body }] of purges.entries()) {
    const at = index * ROW.bytes;
    packed.writeDoubleBE(seq, at);
    packed.writeUInt8(PURGE_KINDS.indexOf(body.target.kind), at + ROW.kind);
    packed.writeUInt8(Number(body.soft), at + ROW.soft);
    packed.writeUInt16BE(body.target.length, at + ROW.length);
    packed.write(body.target.site + body.target.scope, at + ROW.site, 'hex');
  }
  return packed;
}

function unpackPurges(packed: Buffer, issuer: PopId, lastSeq: number): IssuedPurge[] {
  if (packed.length % ROW.bytes !== 0) throw new PresageError('WIRE_SCHEMA', 'purge batch: a partial row');
  const purges: IssuedPurge[] = [];
  for (let at = 0; at < packed.length; at += ROW.bytes) {
    const seq = packed.readDoubleBE(at);
    if (!Number.isInteger(seq) || seq < 0 || seq > lastSeq)
      throw new PresageError('WIRE_SCHEMA', 'purge batch: a purge has an invalid number');
    const target = targetOf(
      packed.readUInt8(at + ROW.kind),
      packed.toString('hex', at + ROW.site, at + ROW.scope),
      packed.toString('hex', at + ROW.scope, at + ROW.bytes),
      packed.readUInt16BE(at + ROW.length),
    );
    purges.push({ issuer, seq, body: { target, soft: packed.readUInt8(at + ROW.soft) !== 0 } });
  }
  return purges;
}

const uint32 = uint(2 ** 32 - 1);

export const PURGE_BATCH = messageCodec(
  'purge batch',
  converted(
    record({
      issuer: popId,
      nonce: uint32,
      number: uint32,
      sites: orUndefined(rows(hex(bytes(8, 8)), BATCH_SITES)),
      lastSeq: uint(),
      purges: bytes(BATCH_BYTES),
    }),
    (batch): PurgeBatch => ({
      ...batch,
      purges: unpackPurges(Buffer.from(batch.purges), batch.issuer, batch.lastSeq),
    }),
    (batch) => ({ ...batch, purges: packPurges(batch.purges) }),
  ),
);

export function signBatch(batch: PurgeBatch, sign: Sign): SignedBatch {
  const message = PURGE_BATCH.encode(batch);
  return [message, sign(Buffer.concat([DOMAIN, message]))];
}

/** Throws `WIRE_*` unless the batch is valid and signed by its issuer. */
export function openBatch([message, signature]: SignedBatch, verify: Verify): PurgeBatch {
  const batch = PURGE_BATCH.decode(message);
  if (!verify(batch.issuer, Buffer.concat([DOMAIN, message]), signature))
    throw new PresageError('WIRE_SIGNATURE', `purges in the name of ${batch.issuer} are not signed by it`);
  return batch;
}

export const signedBatch = v.strictTuple([
  bytes(PURGE_BATCH.maxBytes),
  bytes(SIGNATURE_BYTES, SIGNATURE_BYTES),
]);
const seriesId = v.pipe(text(63), v.regex(/^\w{52}\.\d+$/, 'series of purges'));
const progress = mapOf(seriesId, uint32, SERIES_MAX);

export const PROGRESS = messageCodec('purge progress', progress);

const archiveCall = record({
  progress,
  /** The series whose next batches the caller wants. */
  wanted: orUndefined(seriesId),
});

const archiveReply = record({ progress, batches: rows(signedBatch, REPLY_BATCHES) });
export type ArchiveReply = Value<typeof archiveReply>;

/** Two PoPs tell each other which batches they have applied, and the caller gets those that it lacks. */
export const PURGE_ARCHIVE_PROTOCOL = streamProtocol({
  name: 'purge-archive',
  id: '/presage/purge-archive/1',
  concurrency: 4,
  request: messageCodec('purge archive call', archiveCall),
  reply: messageCodec('purge archive reply', archiveReply),
});
