/** The part of RFC 9110 and RFC 9111 that the traffic needs. It shares no code with the product. */
import { gunzipSync } from 'node:zlib';
import type { ClientResponse } from '../../world/client.ts';
import { EXCHANGE_ID, type Request, type Response } from '../history.ts';
import type { Settings } from '../settings.ts';

const DAY_MS = 86_400_000;
/** Fields without which a client cannot use a response. */
const ESSENTIAL = ['access-control-allow-origin', 'content-type', 'location'];
/** Checksums of the content of a message, which a range does not share with its whole. */
const OF_WHOLE = ['content-digest', 'x-amz-checksum-sha256'];

export const isSafe = ({ method }: Pick<Request, 'method'>): boolean => method === 'GET' || method === 'HEAD';

/** Whether a cache may answer a request without the origin, or fetch a response for others with it. */
export const isPlain = (request: Request): boolean =>
  isSafe(request) && request.body === '' && (request.headers.authorization ?? request.login) === undefined;

/** Whether all cookies of a request are for analytics. They do not keep a 200 to GET from being shared. */
export const hasOnlyAnalytics = ({ headers }: Pick<Request, 'headers'>): boolean =>
  /^_ga=[^;,]*$/.test(headers.cookie ?? '');

export const hasSession = (request: Pick<Request, 'headers'>): boolean =>
  'cookie' in request.headers && !hasOnlyAnalytics(request);

/** Whether a URL grants access in a way that Presage knows. */
export const hasCredential = ({ target }: Request): boolean =>
  /[?&](token|signature|x-amz-signature)=/i.test(target);

/** A field for CDNs replaces Cache-Control, but cannot take back its `private`. */
export function directiveOf({ headers }: Response, name: string): number | undefined {
  const general = headers['cache-control'] ?? '';
  const targeted = headers['cdn-cache-control'] ?? headers['surrogate-control'] ?? general;
  const control = name === 'private' ? `${general}, ${targeted}` : targeted;
  const found = new RegExp(`(?:^|, )${name}(?:=(\\d+))?(?:,|$)`).exec(control);
  return found ? Number(found[1] ?? 0) : undefined;
}

/** Whether a response may be stored: nothing forbids it, and the origin or a setting allows a use without the origin. */
export function isStorable(
  request: Request,
  response: Response | undefined,
  settings: Settings,
): response is Response {
  if (!response || !isPlain(request) || response.status === 400 || 'set-cookie' in response.headers)
    return false;
  if (hasDirective(response, 'no-store', 'private', 'no-cache')) return false;
  return (
    freshMs(request, response, settings) +
      staleMs(response, 'while-revalidate') +
      staleMs(response, 'if-error') >
    0
  );
}

export const hasDirective = (response: Response, ...names: string[]): boolean =>
  names.some((name) => directiveOf(response, name) !== undefined);

function freshMs(request: Request, response: Response, { heuristic }: Settings): number {
  const seconds = directiveOf(response, 's-maxage') ?? directiveOf(response, 'max-age');
  if (seconds !== undefined) return seconds * 1000;
  return heuristic > 0 && 'last-modified' in response.headers && !hasCredential(request) ? DAY_MS : 0;
}

/** Returns how long a response may be served without the origin, ms. */
export const lifetimeMs = (request: Request, response: Response | undefined, settings: Settings): number =>
  isStorable(request, response, settings) ? freshMs(request, response, settings) : 0;

/** Returns how long the origin lets a response be served after its lifetime (RFC 5861), ms. */
export const staleMs = (response: Response, when: 'while-revalidate' | 'if-error'): number =>
  hasDirective(response, 'must-revalidate') ? 0 : 1000 * (directiveOf(response, `stale-${when}`) ?? 0);

export const varyOf = ({ headers }: Response): string[] => headers.vary?.toLowerCase().split(', ') ?? [];

export const accepts = ({ headers }: Pick<Request, 'headers'>, coding: string): boolean =>
  coding === 'identity' ||
  (headers['accept-encoding'] ?? '').split(/, */).includes(coding.replace(/^x-/, ''));

export const decoded = ({ headers, body }: Response): Buffer =>
  headers['content-encoding']?.endsWith('gzip') && body.length > 0 ? gunzipSync(body) : body;

/** Returns the range that a request asks for. Its `end` is exclusive, and may be infinite. */
export function rangeOf({ headers }: Pick<Request, 'headers'>): { start: number; end: number } | undefined {
  const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
  if (first === undefined) return undefined;
  return { start: Number(first), end: last ? Number(last) + 1 : Number.POSITIVE_INFINITY };
}

/** Applies the conditions and the range of a request to a complete response. */
export function narrowed(response: Response, request: Request): Response {
  const { method, headers } = request;
  const { etag = '', 'last-modified': date } = response.headers;
  if (response.status !== 200 || !(etag || date) || !isSafe(request)) return response;
  if (
    headers['if-none-match']?.split(/, */).includes(etag) ??
    (date && headers['if-modified-since'] === date)
  )
    return { ...response, status: 304, body: Buffer.alloc(0) };
  const range = rangeOf(request);
  if (!range || method === 'HEAD' || ![undefined, etag, date].includes(headers['if-range'])) return response;
  const size = response.body.length;
  if (range.start >= size)
    return { status: 416, headers: { 'content-range': `bytes */${size}` }, body: Buffer.alloc(0) };
  const end = Math.min(size, range.end);
  return {
    status: 206,
    headers: {
      ...Object.fromEntries(Object.entries(response.headers).filter(([name]) => !OF_WHOLE.includes(name))),
      'content-range': `bytes ${range.start}-${end - 1}/${size}`,
    },
    body: response.body.subarray(range.start, end),
  };
}

/** Returns the part in which a client's response differs from a complete one of the origin. */
export function differenceFrom(
  complete: Response,
  request: Request,
  received: ClientResponse,
): string | undefined {
  const got = { status: received.status, headers: Object.fromEntries(received.headers), body: received.body };
  // Ranges and conditions are optional, and servers differ in their validators.
  const etag = received.headers.get('etag') ?? '"unknown"';
  const isNarrowed = got.status === 206 || got.status === 304;
  const wanted = isNarrowed
    ? narrowed({ ...complete, headers: { ...complete.headers, etag } }, request)
    : complete;
  if (got.status !== wanted.status) return 'status';
  if (got.status === 206 && OF_WHOLE.some((name) => name in got.headers)) return 'digest';
  const field = [...ESSENTIAL, 'content-range'].find(
    (name) => got.status !== 304 && name in wanted.headers && got.headers[name] !== wanted.headers[name],
  );
  return field ?? (request.method === 'HEAD' || decoded(got).equals(decoded(wanted)) ? undefined : 'body');
}

/** Returns a target without the parameters that the rule of its site removes, and in the order that it asks for. */
export function normalized(target: string, { normalise }: Settings): string {
  const [path = '', query] = target.split('?');
  const isDropped = (parameter: string) =>
    normalise.dropParameters.some((name) =>
      parameter.startsWith(name.endsWith('*') ? name.slice(0, -1) : `${name}=`),
    );
  const kept = normalise.ignoreQuery
    ? []
    : (query?.split('&') ?? []).filter((parameter) => !isDropped(parameter));
  if (normalise.sortParameters) kept.sort();
  return kept.length > 0 ? `${path}?${kept.join('&')}` : path;
}

export const unknownHeadersOf = ({ headers }: Request): string[] =>
  Object.keys(headers).filter((name) => name.startsWith('x-') && name !== EXCHANGE_ID);
