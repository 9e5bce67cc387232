import * as v from 'valibot';
import type { ResourceKey, SiteId } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import type { Replica } from '../core/replica.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { replicaFields } from '../core/wire/http-metadata.ts';
import { bytes, siteId, text, uint } from '../core/wire/schemas.ts';
import type { FetchSource } from '../placement/miss-cost.ts';
import { KEY_MAX } from './messages.ts';

/** Maximum part of a body in one reply, bytes. */
export const SHIELD_PIECE_BYTES = 512 * 1024;
/** Time within which a shield replies, with or without news from the origin, real ms. */
export const SHIELD_HOLD_MS = 500;
const HOUR_MS = 3_600_000;

type Fields = Replica['headers'];

/** A GET that a PoP leaves to another one, which is on its way to the origin. */
export interface ShieldedRequest {
  readonly key: ResourceKey;
  /** The rules that have shaped the request; see `EffectiveRules.configHash`. */
  readonly configHash: string;
  readonly headers: Fields;
}

/** Starts a request, asks for more of its response, or gives it up. The caller chooses the id. */
export interface ShieldCall {
  readonly id: number;
  readonly step: ShieldedRequest | 'more' | 'cancel';
}

export interface ShieldedHead {
  readonly status: number;
  /** Without Content-Length. */
  readonly headers: Fields;
  readonly length: number | undefined;
  readonly framed: boolean;
}

/** What has arrived from the origin since the last reply. */
export interface ShieldedPiece {
  /** Counts from 0. Several calls may be open, and their replies may overtake each other. */
  readonly number: number;
  readonly head: ShieldedHead | undefined;
  readonly bytes: Uint8Array;
  /** Set in the last piece: the trailers of a complete response, or the code of an error. */
  readonly end: Fields | string | undefined;
}

const headSchema = v.strictTuple([
  v.pipe(uint(599), v.minValue(200)),
  replicaFields,
  v.nullable(uint()),
  v.boolean(),
]);

/** The reply is `undefined` for a response that has ended. */
export const SHIELD_PROTOCOL = streamProtocol({
  name: 'shield',
  id: '/presage/shield/1',
  concurrency: 64,
  request: messageCodec(
    'shield call',
    v.strictTuple([
      uint(),
      v.union([
        v.pipe(text(6), v.picklist(['more', 'cancel'])),
        v.strictTuple([text(KEY_MAX, 1), text(64), replicaFields]),
      ]),
    ]),
    ({ id, step }: ShieldCall) => [
      id,
      typeof step === 'string' ? step : [step.key, step.configHash, step.headers],
    ],
    ([id, step]): ShieldCall => ({
      id,
      step:
        typeof step === 'string'
          ? step
          : { key: step[0] as ResourceKey, configHash: step[1], headers: step[2] },
    }),
  ),
  reply: messageCodec(
    'shielded piece',
    v.nullable(
      v.strictTuple([
        uint(),
        v.nullable(headSchema),
        bytes(SHIELD_PIECE_BYTES),
        v.nullable(v.union([text(64, 1), replicaFields])),
      ]),
    ),
    (piece: ShieldedPiece | undefined) => {
      if (!piece) return null;
      const { head } = piece;
      const packed = head ? [head.status, head.headers, head.length ?? null, head.framed] : null;
      return [piece.number, packed, piece.bytes, piece.end ?? null];
    },
    (row): ShieldedPiece | undefined => {
      if (!row) return undefined;
      const [number, packed, body, end] = row;
      const head = packed && {
        status: packed[0],
        headers: packed[1],
        length: packed[2] ?? undefined,
        framed: packed[3],
      };
      return { number, head: head ?? undefined, bytes: body, end: end ?? undefined };
    },
  ),
});

export type OriginTime = Pick<FetchSource, 'firstByteMs' | 'roundTripMs'>;

/** Asks a PoP how far the origin of a site is from it. The reply is `undefined` if it cannot be a shield. */
export const ORIGIN_TIME_PROTOCOL = streamProtocol({
  name: 'origin-time',
  id: '/presage/origin-time/1',
  concurrency: 16,
  request: messageCodec(
    'origin time request',
    v.strictTuple([siteId]),
    (site: SiteId) => [site],
    ([site]) => site,
  ),
  reply: messageCodec(
    'origin time',
    v.nullable(v.strictTuple([uint(HOUR_MS), uint(HOUR_MS)])),
    (time: OriginTime | undefined) =>
      time ? [time.firstByteMs, time.roundTripMs].map((ms) => Math.min(HOUR_MS, Math.round(ms))) : null,
    (row) => (row ? { firstByteMs: row[0], roundTripMs: row[1] } : undefined),
  ),
});
