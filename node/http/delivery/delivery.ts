import { randomBytes } from 'node:crypto';
import { PIECE_BYTES } from '../../../protocol/ports/blobs.ts';
import type { EdgeRequest } from '../admission/request.ts';
import { bodiless, type HttpResponse } from '../messages/messages.ts';
import { type Fields, forEachLine, groupByName } from '../semantics/fields.ts';
import { type ByteRange, contentRange, parseRanges, partHead, partsEnd } from '../semantics/ranges.ts';
import { evaluate, ifRangeMatches } from '../semantics/validators.ts';

/** Source of a response body. `whole` is set if the complete body is in memory. */
export interface BodySource {
  /** Size of the complete body, bytes, if known. */
  readonly size: number | undefined;
  readonly whole: Uint8Array | undefined;
  read(start?: number, end?: number): AsyncIterable<Uint8Array>;
  /** Returns the trailers. Call it after reading the complete body. */
  trailers?(): Fields;
}

/** The status and the number of body bytes that were sent. */
export interface Sent {
  readonly status: number;
  readonly bytes: number;
}

/** A response before conditions and ranges are applied. Heads are `[name, value, …]`, without Content-Length. */
export interface Draft {
  readonly status: number;
  readonly stored: Fields;
  readonly head: string[];
  /** Fields for a 304. */
  readonly shortHead: string[];
  readonly body: BodySource;
  /** Maximum time for the client to read one piece of the body, real ms. */
  readonly timeoutMs: number;
}

/** Multipart boundary. It is random for each process, so that a body cannot be prepared to contain it. */
const BOUNDARY = `presage-${randomBytes(12).toString('hex')}`;
/** Maximum size of a body that is sent in one write, bytes. Sending larger ones in pieces detects stalled clients. */
const WHOLE_MAX = PIECE_BYTES;

/**
 * Applies the request's conditions, range and method to a draft and sends it. Resolves after the last write.
 *
 * If the source fails before its first byte, throws without sending anything. A later failure aborts the response, so
 * that the client can detect the truncation.
 */
export async function send(
  request: EdgeRequest,
  response: HttpResponse,
  draft: Draft,
  now: number,
): Promise<Sent> {
  const verdict = request.conditional
    ? evaluate(request.conditions, draft.status, draft.stored, now)
    : 'proceed';
  if (verdict === 'not-modified') {
    response.writeHead(304, draft.shortHead).end();
    return { status: 304, bytes: 0 };
  }
  if (verdict === 'failed') {
    response.writeHead(412, [...draft.shortHead, 'content-length', '0']).end();
    return { status: 412, bytes: 0 };
  }
  const { size } = draft.body;
  const ranges =
    size !== undefined && draft.status === 200 ? rangesOf(request, draft.stored, size, now) : undefined;
  if (ranges && size !== undefined) {
    const [first] = ranges;
    if (!first) {
      response.writeHead(416, [
        ...draft.shortHead,
        'content-range',
        `bytes */${size}`,
        'content-length',
        '0',
      ]);
      response.end();
      return { status: 416, bytes: 0 };
    }
    if (ranges.length === 1) return sendRange(response, draft, first, size);
    return sendParts(response, draft, ranges, size);
  }
  const head =
    size === undefined || bodiless(draft.status)
      ? draft.head
      : [...draft.head, 'content-length', String(size)];
  if (request.method === 'HEAD' || bodiless(draft.status)) {
    response.writeHead(draft.status, head).end();
    return { status: draft.status, bytes: 0 };
  }
  return sendBody(response, draft, draft.status, head, 0, size);
}

/** Returns the parts of a body with status 200 that `send` reads. */
export function rangesToSend(request: EdgeRequest, headers: Fields, size: number, now: number): ByteRange[] {
  if (request.method === 'HEAD' || evaluate(request.conditions, 200, headers, now) !== 'proceed') return [];
  return rangesOf(request, headers, size, now) ?? [{ start: 0, end: size }];
}

/** Returns the requested ranges, or `undefined` if Range does not apply. */
function rangesOf({ range, method, conditions }: EdgeRequest, headers: Fields, size: number, now: number) {
  const applies = range !== undefined && method === 'GET' && ifRangeMatches(conditions.ifRange, headers, now);
  return applies ? parseRanges(range, size) : undefined;
}

function sendRange(response: HttpResponse, draft: Draft, range: ByteRange, size: number): Promise<Sent> {
  const head = [...draft.head, 'content-range', contentRange(range, size)];
  head.push('content-length', String(range.end - range.start));
  return sendBody(response, draft, 206, head, range.start, range.end);
}

async function sendParts(
  response: HttpResponse,
  draft: Draft,
  ranges: readonly ByteRange[],
  size: number,
): Promise<Sent> {
  const head: string[] = [];
  let contentType: string | undefined;
  forEachLine(draft.head, (name, value) => {
    if (name === 'content-type') contentType = value;
    else head.push(name, value);
  });
  const parts = ranges.map((range) => ({ ...range, head: partHead(BOUNDARY, range, size, contentType) }));
  const end = partsEnd(BOUNDARY);
  const length = parts.reduce((sum, part) => sum + part.head.length + part.end - part.start, end.length);
  head.push('content-type', `multipart/byteranges; boundary=${BOUNDARY}`, 'content-length', String(length));
  async function* read(): AsyncGenerator<Uint8Array> {
    for (const part of parts) {
      // The head of a part waits for its first byte, so that nothing is sent if the source fails.
      const waiting = [Buffer.from(part.head, 'latin1')];
      for await (const piece of draft.body.read(part.start, part.end)) yield* [...waiting.splice(0), piece];
    }
    yield Buffer.from(end, 'latin1');
  }
  const body = { size: length, whole: undefined, read };
  return sendBody(response, { ...draft, body }, 206, head, 0, length);
}

/** Adds trailers to a response. They are sent only over HTTP/2 or with chunked encoding (RFC 9110 §6.5.1). */
export function addTrailers(response: HttpResponse, fields: Fields): void {
  if (fields.length > 0) response.addTrailers(groupByName(fields));
}

async function sendBody(
  response: HttpResponse,
  { body, timeoutMs }: Draft,
  status: number,
  head: string[],
  start: number,
  end: number | undefined,
): Promise<Sent> {
  if (body.whole && end !== undefined && end - start <= WHOLE_MAX) {
    const part = end - start === body.whole.length ? body.whole : body.whole.subarray(start, end);
    response.writeHead(status, head).end(part);
    return { status, bytes: part.length };
  }
  const pieces = body.read(start, end)[Symbol.asyncIterator]();
  let bytes = 0;
  try {
    let next = await pieces.next();
    response.writeHead(status, head);
    while (!next.done) {
      if (response.destroyed) break;
      bytes += next.value.length;
      if (!response.write(next.value)) await drained(response, timeoutMs);
      // Reading on could fetch another slice.
      if (!response.destroyed) next = await pieces.next();
    }
    if (!next.done || (end !== undefined && bytes !== end - start)) response.destroy();
    else {
      if (body.trailers && status !== 206) addTrailers(response, body.trailers());
      response.end();
    }
  } catch (error) {
    if (!response.headersSent) throw error;
    response.destroy();
  } finally {
    await pieces.return?.();
  }
  return { status, bytes };
}

/**
 * Waits until the write buffer drains or the client disconnects. Aborts the response after `timeoutMs`, even if the
 * client is still reading slowly.
 */
export async function drained(response: HttpResponse, timeoutMs: number): Promise<void> {
  if (response.destroyed || !response.writableNeedDrain) return;
  await new Promise<void>((resolve) => {
    // A queued response waits for an earlier one, which has this timeout too.
    const late = response.isQueued ? undefined : setTimeout(() => response.destroy(), timeoutMs);
    const done = () => {
      clearTimeout(late);
      response.off('drain', done);
      response.off('close', done);
      resolve();
    };
    response.on('drain', done);
    response.on('close', done);
  });
}
