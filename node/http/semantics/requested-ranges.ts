import { codingOf, type Fields, firstOf } from './fields.ts';
import { type ByteRange, parseRanges } from './ranges.ts';
import { type Conditions, evaluate, ifRangeMatches } from './validators.ts';

/** The parts of a request that decide which bytes of a response it gets. */
export interface Narrowing {
  readonly method: string;
  readonly range: string | undefined;
  readonly conditions: Conditions;
}

/** Returns the requested ranges of a body with status 200, or `undefined` if Range does not apply. */
export function rangesOf(
  { range, method, conditions }: Narrowing,
  headers: Fields,
  size: number,
  now: number,
): ByteRange[] | undefined {
  const applies = range !== undefined && method === 'GET' && ifRangeMatches(conditions.ifRange, headers, now);
  return applies && !isCodedOnTheFly(headers) ? parseRanges(range, size) : undefined;
}

/** An origin that compresses while it sends ignores ranges too, because the next response may have other bytes. */
const isCodedOnTheFly = (headers: Fields): boolean =>
  codingOf(headers) !== 'identity' &&
  firstOf(headers, 'accept-ranges') === undefined &&
  !firstOf(headers, 'etag')?.startsWith('"');

/** Returns the parts of a body with status 200 that a request gets. */
export function rangesToSend(request: Narrowing, headers: Fields, size: number, now: number): ByteRange[] {
  if (request.method === 'HEAD' || evaluate(request.conditions, 200, headers, now) !== 'proceed') return [];
  return rangesOf(request, headers, size, now) ?? [{ start: 0, end: size }];
}
