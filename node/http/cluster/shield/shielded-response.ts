import { Readable } from 'node:stream';
import { coded, isErrorCode, PresageError } from '../../../../protocol/core/errors.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import {
  SHIELD_PIECE_BYTES,
  type ShieldCall,
  type ShieldedPiece,
  type ShieldedRequest,
} from '../../../../protocol/replication/shield.ts';
import type { Signal } from '../../messages/cancellation.ts';
import { WholeBody } from '../../messages/origin-body.ts';
import type { OriginResponse } from '../../origins/origin.ts';
import type { Fields } from '../../semantics/fields.ts';

/** One request at a shield. */
export interface ShieldLink {
  call(step: ShieldCall['step']): Promise<ShieldedPiece | undefined>;
  /** Number of pieces that may be on their way at once. */
  readonly window: number;
  /** Time within which the origin must begin to respond, real ms. The shield enforces the site's own, shorter limit. */
  readonly headMs: number;
}

const ignore = (): undefined => undefined;

/** Returns the origin's response as a shield passes it on. Throws the error of the shield's own request, or of a call. */
export async function fetchThrough(
  link: ShieldLink,
  request: ShieldedRequest,
  signal: Signal,
  clock: Clock,
): Promise<OriginResponse> {
  const requestedAt = clock.now();
  const cancel = () => void link.call('cancel').catch(ignore);
  signal.addEventListener('abort', cancel);
  const first = await firstPiece(link, request, clock)
    .catch((error: unknown) => {
      if (!signal.aborted) cancel();
      throw signal.aborted ? new PresageError('CANCELLED') : error;
    })
    .finally(() => signal.removeEventListener('abort', cancel));
  const { status, headers, length, framed } = first.head;
  let trailers: Fields = typeof first.end === 'object' ? first.end : [];
  const isWhole = typeof first.end === 'object' && first.bytes.length === (length ?? first.bytes.length);
  async function* bytes(): AsyncGenerator<Buffer> {
    let received = 0;
    for await (const piece of inOrder(first, link, length)) {
      received += piece.bytes.length;
      if (received > (length ?? received)) throw new PresageError('ORIGIN_PROTOCOL', 'the body is too long');
      if (piece.bytes.length > 0) yield bufferOf(piece);
      if (typeof piece.end === 'string') throw errorOf(piece.end);
      trailers = piece.end ?? trailers;
    }
    if (received < (length ?? 0)) throw new PresageError('ORIGIN_UNREACHABLE', 'the body ended early');
  }
  return {
    status,
    headers: length === undefined ? headers : [...headers, ['content-length', String(length)]],
    body: isWhole ? new WholeBody(bufferOf(first)) : streamOf(bytes(), signal, cancel),
    length,
    framed,
    trailers: () => trailers,
    requestedAt,
    receivedAt: clock.now(),
  };
}

/** Calls `cancel` unless the body is read to its end. */
function streamOf(bytes: AsyncIterable<Buffer>, signal: Signal, cancel: () => void): Readable {
  const body = Readable.from(bytes, { objectMode: false }).on('error', ignore);
  const abort = () => body.destroy(new PresageError('CANCELLED'));
  if (signal.aborted) abort();
  signal.addEventListener('abort', abort);
  return body.once('close', () => {
    signal.removeEventListener('abort', abort);
    if (!body.readableEnded) cancel();
  });
}

const bufferOf = ({ bytes }: ShieldedPiece): Buffer =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);

async function firstPiece(
  link: ShieldLink,
  request: ShieldedRequest,
  clock: Clock,
): Promise<ShieldedPiece & { readonly head: NonNullable<ShieldedPiece['head']> }> {
  const until = clock.monotonic() + link.headMs;
  for (let piece = await link.call(request); piece; piece = await link.call('more')) {
    if (piece.head) return { ...piece, head: piece.head };
    if (piece.end !== undefined) throw errorOf(piece.end);
    if (clock.monotonic() > until) break;
  }
  throw new PresageError('PEER_TIMEOUT', 'the shield has sent no response');
}

/** Yields the pieces of a response up to its last one. It asks ahead only as far as the reader has come. */
async function* inOrder(
  first: ShieldedPiece,
  { call, window }: ShieldLink,
  length = 2 * SHIELD_PIECE_BYTES,
): AsyncGenerator<ShieldedPiece> {
  const calls: Promise<ShieldedPiece | PresageError | undefined>[] = [];
  const early = new Map<number, ShieldedPiece>();
  const ahead = Math.max(1, Math.min(window, Math.ceil((length - first.bytes.length) / SHIELD_PIECE_BYTES)));
  for (let piece: ShieldedPiece | undefined = first; piece; ) {
    if (piece.end !== undefined) return yield piece;
    while (calls.length + early.size < ahead) calls.push(call('more').catch(coded));
    yield piece;
    const next: number = piece.number + 1;
    while (!early.has(next) && calls.length > 0) {
      const reply = await calls.shift();
      if (reply && !(reply instanceof PresageError)) early.set(reply.number, reply);
    }
    piece = early.get(next);
    early.delete(next);
  }
  throw new PresageError('ORIGIN_UNREACHABLE', 'the shield has failed during the response');
}

/** A shield may pass on only the errors of an origin. */
const errorOf = (code: ShieldedPiece['end']): PresageError =>
  typeof code === 'string' && code.startsWith('ORIGIN_') && isErrorCode(code)
    ? new PresageError(code)
    : new PresageError('ORIGIN_UNREACHABLE', 'the shield has given up the request');
