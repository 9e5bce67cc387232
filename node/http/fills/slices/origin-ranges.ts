import { Readable } from 'node:stream';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { SlicedFile } from '../../../../protocol/core/slices.ts';
import type { Fragment } from '../../cache/partial-responses.ts';
import type { Fetched } from '../../cache/stored-response.ts';
import type { OriginResponse } from '../../origins/origin.ts';
import { retryDelayMs } from '../../semantics/date.ts';
import { type Fields, firstOf } from '../../semantics/fields.ts';
import { type ByteRange, OF_MESSAGE, rangeIn } from '../../semantics/ranges.ts';
import { freshenedFields, ifRangeMatches, preferredValidator } from '../../semantics/validators.ts';

/** Sends the request of a fill to the origin, with additional fields. */
export type SendRange = (fields: Fields) => Promise<Fetched>;

export const rangeField = ({ start, end }: ByteRange): Fields[number] => [
  'range',
  `bytes=${start}-${end - 1}`,
];

/** Returns the error for a response that lacks the requested bytes. `data.retryAfterMs` is set for a rate limit. */
export function refusalOf({ status, headers, receivedAt }: OriginResponse): PresageError {
  const stated = firstOf(headers, 'retry-after');
  const isLimit = status === 429 || (status >= 400 && stated !== undefined);
  const retryAfterMs = retryDelayMs(stated, receivedAt);
  const message = `the origin responded with status ${status} in place of a slice`;
  const data = { refusal: status, ...(isLimit && { retryAfterMs }) };
  return new PresageError(status >= 500 || isLimit ? 'ORIGIN_UNREACHABLE' : 'ORIGIN_CHANGED', message, data);
}

/**
 * Fetches a whole file. If its start or end is known, requests only the rest. That needs a strong validator, without
 * which the two might belong to different versions (RFC 9111 §3.4). `now` is real Unix ms.
 */
export async function fetchRest(known: Fragment, send: SendRange, now: number): Promise<Fetched> {
  const { range, headers } = known;
  const { size } = range;
  const validator = preferredValidator(headers) ?? '';
  const isStart = range.start === 0;
  const hasOneGap = isStart !== (range.end === size);
  if (!hasOneGap || !ifRangeMatches(validator, headers, now)) return send([]);
  const gap = isStart ? { start: range.end, end: size } : { start: 0, end: range.start };
  const fetched = await send([
    ['range', `bytes=${gap.start}-${isStart ? '' : gap.end - 1}`],
    ['if-range', validator],
  ]);
  const { response } = fetched;
  if (![206, 412, 416].includes(response.status)) return fetched;
  const coding = firstOf(headers, 'content-encoding') ?? 'identity';
  const received = isVersion(response, { size, validator, coding }) ? rangeIn(response) : undefined;
  if (received?.start === gap.start && received.end === gap.end)
    return { ...fetched, response: combined(known, sized(response, gap)) };
  response.body.destroy();
  return send([]);
}

/** Joins the start or end of a file with the response that has the rest. */
function combined({ range, headers, body }: Fragment, rest: OriginResponse): OriginResponse {
  async function* pieces(): AsyncGenerator<Buffer> {
    if (range.start === 0) yield body;
    yield* rest.body;
    if (range.start > 0) yield body;
  }
  const fields = freshenedFields(headers, rest.headers).filter(([name]) => !OF_MESSAGE.test(name));
  return {
    ...rest,
    status: 200,
    length: range.size,
    headers: [...fields, ['content-length', String(range.size)]],
    body: Readable.from(pieces(), { objectMode: false }).once('close', () => rest.body.destroy()),
  };
}

/** Whether a response has bytes of this version. Some origins ignore If-Range, so its status alone proves nothing. */
export function isVersion(
  response: Pick<OriginResponse, 'status' | 'headers' | 'length'>,
  { size, validator, coding }: Pick<SlicedFile, 'size' | 'validator' | 'coding'>,
): boolean {
  const field = (name: string) => firstOf(response.headers, name);
  // A 206 must repeat ETag, but may omit the other fields (RFC 9110 §15.3.7).
  const mayOmit = response.status === 206;
  const stated = validator.startsWith('"')
    ? field('etag')
    : (field('last-modified') ?? (mayOmit && validator));
  const statedCoding = field('content-encoding') ?? (mayOmit ? coding : 'identity');
  return stated === validator && statedCoding === coding && rangeIn(response)?.size === size;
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
