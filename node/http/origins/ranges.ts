import { Readable } from 'node:stream';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { SlicedFile } from '../../../protocol/core/slices.ts';
import { retryDelayMs } from '../semantics/date.ts';
import { codingOf, type Fields, firstOf } from '../semantics/fields.ts';
import { type ByteRange, rangeIn } from '../semantics/ranges.ts';
import { preferredValidator } from '../semantics/validators.ts';
import type { OriginResponse } from './origin.ts';

export const rangeField = ({ start, end }: ByteRange): Fields[number] => [
  'range',
  `bytes=${start}-${end - 1}`,
];

/** Returns the error for a response that lacks the requested bytes. `data.retryAfterMs` is set for a rate limit. */
export function refusalOf({
  status,
  headers,
  receivedAt,
}: Pick<OriginResponse, 'status' | 'headers' | 'receivedAt'>): PresageError {
  const stated = firstOf(headers, 'retry-after');
  const isLimit = status === 429 || (status >= 400 && stated !== undefined);
  const retryAfterMs = retryDelayMs(stated, receivedAt);
  const message = `the origin responded with status ${status} in place of a slice`;
  const data = { refusal: status, ...(isLimit && { retryAfterMs }) };
  return new PresageError(status >= 500 || isLimit ? 'ORIGIN_UNREACHABLE' : 'ORIGIN_CHANGED', message, data);
}

/** Whether a response has bytes of this version. Some origins ignore If-Range, so its status alone proves nothing. */
export function isVersion(
  response: Pick<OriginResponse, 'status' | 'headers' | 'length'>,
  { size, validator, coding }: Pick<SlicedFile, 'size' | 'validator' | 'coding'>,
): boolean {
  const field = (name: string) => firstOf(response.headers, name);
  // A 206 must repeat ETag, but may omit the other fields (RFC 9110 §15.3.7).
  const mayOmit = response.status === 206;
  // So one with an ETag is from another server than a version without, even if it has the same date.
  const stated = preferredValidator(response.headers) ?? (mayOmit && !validator.startsWith('"') && validator);
  const statedCoding = field('content-encoding') ?? (mayOmit ? coding : 'identity');
  const hasCoding = statedCoding === coding || codingOf(response.headers) === coding;
  return stated === validator && hasCoding && rangeIn(response)?.size === size;
}

/** Gives a 206 without Content-Length the length of its range. The body fails if it has another length. */
export function sized(response: OriginResponse, { start, end }: ByteRange): OriginResponse {
  if (response.length !== undefined) return response;
  const length = end - start;
  async function* counted(): AsyncGenerator<Buffer> {
    let received = 0;
    for await (const piece of response.body) {
      received += piece.length;
      if (received > length) break;
      yield piece;
    }
    if (received !== length)
      throw new PresageError('ORIGIN_PROTOCOL', 'the body does not match Content-Range');
  }
  const body = Readable.from(counted()).once('close', () => response.body.destroy());
  return { ...response, body, length, framed: true };
}
