import { randomBytes } from 'node:crypto';
import type { Piece } from '../../../protocol/core/ports/extents.ts';
import type { EdgeRequest } from '../admission/request.ts';
import { NO_BODY, type Reply } from '../cache/reply.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { type ByteRange, contentRange, fieldsOfFile, partHead, partsEnd } from '../semantics/ranges.ts';
import { rangesOf } from '../semantics/requested-ranges.ts';
import { evaluate } from '../semantics/validators.ts';

/** Stored fields that a 304 repeats (RFC 9110 §15.4.5). */
const WITH_304 = new Set([
  'cache-control',
  'content-location',
  'date',
  'etag',
  'expires',
  'vary',
  'last-modified',
  'via',
]);
/**
 * Stored fields by which a browser decides whether another site may use a response. It checks them on each one, also on a
 * 304 for a script's own `If-None-Match`. Policies for the body stay out: the nonce of one would not fit the client's copy.
 */
const CROSS_ORIGIN = /^(?:access-control-.*|cross-origin-resource-policy|timing-allow-origin)$/;
/** Multipart boundary. It is random for each process, so that a body cannot be prepared to contain it. */
const BOUNDARY = `presage-${randomBytes(12).toString('hex')}`;

/** Applies the conditions and the range of a request to its reply. `now` is real Unix ms. */
export function narrowed(reply: Reply, request: EdgeRequest, now: number): Reply {
  const { status, fields, body } = reply;
  if (body.isPassed) return reply;
  const verdict = request.conditional ? evaluate(request.conditions, status, fields, now) : 'proceed';
  if (verdict !== 'proceed') return withoutBody(reply, verdict === 'failed' ? 412 : 304);
  const { size } = body;
  if (size === undefined || status !== 200) return reply;
  const ranges = rangesOf(request, fields, size, now);
  if (!ranges) return reply;
  const [first] = ranges;
  if (!first) return withoutBody(reply, 416, [['content-range', `bytes */${size}`]]);
  return ranges.length === 1 ? onePart(reply, first, size) : severalParts(reply, ranges, size);
}

/** Returns a reply that only describes the response, such as a 304. */
export function withoutBody(reply: Reply, status: number, added: Fields = []): Reply {
  // Keep all fields of a response that has just arrived. Its client must not miss one such as Set-Cookie.
  const kept = reply.source.stored
    ? reply.fields.filter(([name]) => WITH_304.has(name) || CROSS_ORIGIN.test(name))
    : fieldsOfFile(reply.fields);
  return { ...reply, status, fields: [...kept, ...added], body: NO_BODY };
}

function onePart(reply: Reply, range: ByteRange, size: number): Reply {
  const { body } = reply;
  const { start, end } = range;
  return {
    ...reply,
    status: 206,
    fields: [...fieldsOfFile(reply.fields), ['content-range', contentRange(range, size)]],
    body: {
      size: end - start,
      whole: body.whole?.subarray(start, end),
      extent: () => body.extent?.(start, end),
      read: () => body.read(start, end),
    },
  };
}

function severalParts(reply: Reply, ranges: readonly ByteRange[], size: number): Reply {
  const type = firstOf(reply.fields, 'content-type');
  const parts = ranges.map((range) => ({ ...range, head: partHead(BOUNDARY, range, size, type) }));
  const end = partsEnd(BOUNDARY);
  const length = parts.reduce((sum, part) => sum + part.head.length + part.end - part.start, end.length);
  async function* read(): AsyncGenerator<Piece> {
    for (const part of parts) {
      // The head of a part waits for its first byte, so that nothing is sent if the source fails.
      const waiting = [Buffer.from(part.head, 'latin1')];
      for await (const piece of reply.body.read(part.start, part.end)) yield* [...waiting.splice(0), piece];
    }
    yield Buffer.from(end, 'latin1');
  }
  return {
    ...reply,
    status: 206,
    fields: [
      ...fieldsOfFile(reply.fields).filter(([name]) => name !== 'content-type'),
      ['content-type', `multipart/byteranges; boundary=${BOUNDARY}`],
    ],
    body: { size: length, read },
  };
}
