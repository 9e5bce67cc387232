import { codingOf, type Fields, firstOf } from './fields.ts';

/** Maximum number of ranges that the cache cuts for one request (RFC 9110 §17.15). dnf asks for as many of a zchunk file. */
export const RANGES_MAX = 256;

/** The bytes from `start` to `end` (exclusive). */
export interface ByteRange {
  readonly start: number;
  readonly end: number;
}

/** A range with the size of the complete body. */
export interface ContentRange extends ByteRange {
  readonly size: number;
}

/** Fields that describe the bytes of one message, and are wrong for other ranges. */
export const OF_MESSAGE =
  /^(?:content-(?:range|length|md5|digest)|x-amz-checksum-.*|x-ms-content-crc64|signature(?:-input)?)$/;

/** Returns the fields of a response that also hold for another range of its file. */
export const fieldsOfFile = (fields: Fields): Fields => fields.filter(([name]) => !OF_MESSAGE.test(name));

/**
 * Parses Range for a body of `size` bytes (RFC 9110 §14.1.2). Returns `undefined` if the field must be ignored
 * (malformed, another unit, too many ranges, an empty body), and an empty list if no range is satisfiable. Merges
 * adjacent and overlapping ranges, so that no byte is sent twice.
 */
export function parseRanges(text: string, size: number): ByteRange[] | undefined {
  const specs = /^bytes=(.*)$/i.exec(text.trim())?.[1]?.split(',');
  if (!specs || specs.length > RANGES_MAX || size === 0) return undefined;
  const ranges: ByteRange[] = [];
  for (const spec of specs.map((each) => each.trim())) {
    if (spec === '') continue;
    const [, first, last] = /^(\d*)-(\d*)$/.exec(spec) ?? [];
    if (!first && !last) return undefined;
    if (first === '') {
      const length = Math.min(Number(last), size);
      if (length > 0) ranges.push({ start: size - length, end: size });
      continue;
    }
    const start = Number(first);
    const end = last === '' ? size : Math.min(Number(last) + 1, size);
    if (last !== '' && Number(last) < start) return undefined;
    if (start < size) ranges.push({ start, end });
  }
  return joined(ranges);
}

/**
 * Whether Range asks for bytes that a body of `size` bytes lacks. A reader of a log may repeat the last byte that it has.
 * With `isGrowing`, every range that extends to the end counts.
 */
export function reachesPast(text: string, size: number, isGrowing: boolean): boolean {
  return text.split(',', RANGES_MAX).some((spec) => {
    const [, first, last] = /^(?:bytes=)?\s*(\d*)-(\d*)$/i.exec(spec.trim()) ?? [];
    if (first && last) return Number(last) >= size;
    return isGrowing ? first !== undefined : Boolean(first) && Number(first) >= size - 1;
  });
}

function joined(ranges: ByteRange[]): ByteRange[] {
  if (ranges.length < 2) return ranges;
  const sorted = [...ranges].sort((a, b) => a.start - b.start);
  const result: ByteRange[] = [];
  for (const range of sorted) {
    const last = result.at(-1);
    if (last && range.start <= last.end)
      result[result.length - 1] = { start: last.start, end: Math.max(last.end, range.end) };
    else result.push(range);
  }
  // Keep the client's order if nothing was merged (RFC 9110 §15.3.7.2).
  return result.length === ranges.length ? ranges : result;
}

/** Value of Content-Range. */
export const contentRange = (range: ByteRange, size: number): string =>
  `bytes ${range.start}-${range.end - 1}/${size}`;

/** Parses Content-Range. Returns `undefined` if it is invalid or lacks the complete length. */
export function parseContentRange(text: string | undefined): ContentRange | undefined {
  const [, start = 0, last = 0, size = 0] =
    /^bytes (\d{1,15})-(\d{1,15})\/(\d{1,15})$/i.exec(text ?? '')?.map(Number) ?? [];
  return start <= last && last < size ? { start, end: last + 1, size } : undefined;
}

interface SizedHead {
  readonly status: number;
  readonly headers: Fields;
  readonly length: number | undefined;
}

/**
 * Returns the range that a response contains. Middleware may compress a range after it was cut, and leave Content-Range
 * as it is. Only a length rules that out.
 */
export function rangeIn(response: SizedHead): ContentRange | undefined {
  const isAmbiguous = response.length === undefined && codingOf(response.headers) !== 'identity';
  return isAmbiguous ? undefined : statedRangeIn(response);
}

/** Returns the range on which the fields of a response agree. The caller must count the body before it uses any of it. */
export function statedRangeIn(response: SizedHead): ContentRange | undefined {
  const { status, headers, length } = response;
  if (status === 200) return length === undefined ? undefined : { start: 0, end: length, size: length };
  const range = status === 206 ? parseContentRange(firstOf(headers, 'content-range')) : undefined;
  return range && (length === undefined || length === range.end - range.start) ? range : undefined;
}

/** Head of one part of a multipart/byteranges body. */
export function partHead(
  boundary: string,
  range: ByteRange,
  size: number,
  contentType: string | undefined,
): string {
  const type = contentType === undefined ? '' : `content-type: ${contentType}\r\n`;
  return `\r\n--${boundary}\r\n${type}content-range: ${contentRange(range, size)}\r\n\r\n`;
}
export const partsEnd = (boundary: string): string => `\r\n--${boundary}--\r\n`;
