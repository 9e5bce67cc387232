import { PassThrough } from 'node:stream';
import type { Site } from '../../../protocol/charter/charter.ts';
import { coded } from '../../../protocol/errors.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Exchange, ResolvedRequest } from '../cache/request.ts';
import { addTrailers, drained, type Sent } from '../cache/response.ts';
import { endToEnd, type Fields, groupByName } from '../caching/fields.ts';
import { markPrivate } from '../caching/policy.ts';
import { canonicalEncodings } from '../caching/vary.ts';
import { bodiless, type HttpResponse } from '../connections/messages.ts';
import type { OriginResponse } from '../connections/origin.ts';

/**
 * Client headers that can change the response but are not part of the cache key. Dropping them prevents cache
 * poisoning.
 */
const UNKEYED = [
  'forwarded',
  'front-end-https',
  'x-forwarded-host',
  'x-forwarded-path',
  'x-forwarded-port',
  'x-forwarded-prefix',
  'x-forwarded-proto',
  'x-forwarded-scheme',
  'x-forwarded-server',
  'x-forwarded-ssl',
  'x-forwarded-uri',
  'x-host',
  'x-http-host-override',
  'x-http-method',
  'x-http-method-override',
  'x-method-override',
  'x-original-host',
  'x-original-uri',
  'x-original-url',
  'x-rewrite-url',
  'x-url-scheme',
];
/**
 * Headers in which proxies state the client's address. A client could write any address there. Presage does not replace
 * them by the address of the connection, because one origin request may serve many clients.
 */
const CLIENT_ADDRESS = [
  'cf-connecting-ip',
  'cf-connecting-ipv6',
  'client-ip',
  'fastly-client-ip',
  'forwarded-for',
  'remote-addr',
  'true-client-ip',
  'x-client-ip',
  'x-cluster-client-ip',
  'x-forwarded',
  'x-forwarded-for',
  'x-original-forwarded-for',
  'x-originating-ip',
  'x-real-ip',
  'x-remote-addr',
  'x-remote-ip',
];
/** Request headers that the PoP replaces, or that must not reach the origin. */
const DROPPED = new Set(['host', 'via', 'expect', 'content-length', ...UNKEYED, ...CLIENT_ADDRESS]);
const CONDITIONAL = new Set([
  'if-match',
  'if-none-match',
  'if-modified-since',
  'if-unmodified-since',
  'if-range',
]);

/**
 * Returns the headers for an origin request. `whole` requests a complete, storable response: it omits conditions and
 * ranges, and normalizes Accept-Encoding.
 */
export function forwarded(
  { via }: EdgeContext,
  { request, resolved }: ResolvedRequest,
  whole: boolean,
): Fields {
  const fields: [string, string][] = [];
  let cookies: string | undefined;
  for (const field of endToEnd(request.raw)) {
    const name = field[0];
    if (name === 'cookie') {
      // HTTP/2 may split Cookie into several lines (RFC 9113 §8.2.3).
      cookies = cookies === undefined ? field[1] : `${cookies}; ${field[1]}`;
      continue;
    }
    // CGI and WSGI treat `_` and `-` alike: `X_Forwarded_Host` would pass as `X-Forwarded-Host`.
    if (name.includes('_') || DROPPED.has(name)) continue;
    if (whole && (name === 'range' || name === 'accept-encoding' || CONDITIONAL.has(name))) continue;
    fields.push(field);
  }
  if (cookies !== undefined) fields.push(['cookie', cookies]);
  const encodings = whole ? canonicalEncodings(request.lines('accept-encoding')) : '';
  if (encodings !== '') fields.push(['accept-encoding', encodings]);
  fields.push(['via', request.via === undefined ? via : `${request.via}, ${via}`]);
  fields.push(['x-forwarded-host', resolved.host], ['x-forwarded-proto', request.secure ? 'https' : 'http']);
  return fields;
}

/** Returns the headers of a proxied response as `[name, value, …]`, with this PoP added to Via and Cache-Status. */
export function proxiedHead(
  context: EdgeContext,
  site: Site,
  headers: Fields,
  cacheStatus: string,
): string[] {
  const head: string[] = [];
  let via = context.via;
  let status = cacheStatus;
  for (const [name, value] of site.private ? markPrivate(headers) : headers) {
    if (name === 'via') via = `${value}, ${context.via}`;
    else if (name === 'cache-status') status = `${value}, ${cacheStatus}`;
    else head.push(name, value);
  }
  head.push('via', via, 'cache-status', status);
  return head;
}

/** The result of proxying a response. `whole` is true if a body was sent completely. */
interface Proxied extends Sent {
  readonly whole: boolean;
}

/** Streams an origin response to the client, with backpressure. */
export async function pass(
  context: EdgeContext,
  { request, response, resolved }: Exchange,
  upstream: OriginResponse,
  cacheStatus: string,
  tap?: (chunk: Buffer) => void,
): Promise<Proxied> {
  const gone = () => upstream.body.destroy();
  if (response.destroyed) {
    gone();
    return { status: upstream.status, bytes: 0, whole: false };
  }
  response.once('close', gone);
  response.writeHead(upstream.status, proxiedHead(context, resolved.site, upstream.headers, cacheStatus));
  let bytes = 0;
  let whole = false;
  try {
    if (request.method === 'HEAD' || bodiless(upstream.status)) {
      for await (const _nothing of upstream.body) break;
    } else {
      for await (const chunk of upstream.body as AsyncIterable<Buffer>) {
        bytes += chunk.length;
        tap?.(chunk);
        if (!response.write(chunk)) await drained(response, context.options.clientTimeoutMs);
        if (response.destroyed) break;
      }
      whole = !response.destroyed;
      if (whole) addTrailers(response, upstream.trailers());
    }
    response.end();
  } catch (error) {
    if (!response.destroyed)
      context.deps.metrics.count('edge_cut_total', { code: coded(error, 'ORIGIN_UNREACHABLE').code });
    response.destroy();
  } finally {
    response.off('close', gone);
  }
  return { status: upstream.status, bytes, whole };
}

/**
 * Proxies a request, including its body, to the origin. `before` runs before the client receives the response head.
 * `tap` receives each piece of the response body.
 */
export async function forward(
  context: EdgeContext,
  exchange: Exchange,
  cacheStatus: string,
  before: (upstream: OriginResponse) => Promise<void> | undefined = () => undefined,
  tap?: (chunk: Buffer) => void,
): Promise<Proxied & { readonly upstream: OriginResponse }> {
  const { message, request, response, resolved } = exchange;
  const gone = new AbortController();
  const leave = () => {
    if (!response.writableFinished) gone.abort();
  };
  response.once('close', leave);
  try {
    const { site, host, path } = resolved;
    const length = request.lines('content-length')[0];
    const hasBody = length === undefined ? unsizedBody(exchange) : length !== '0';
    const headers = [...forwarded(context, exchange, false)];
    if (length !== undefined && hasBody) headers.push(['content-length', length]);
    const upstream = await context.deps.origin.fetch({
      site,
      method: request.method,
      path,
      host,
      headers,
      signal: gone.signal,
      // undici destroys the body stream when it finishes. Passing the message itself would close the client connection.
      ...(hasBody && message.pipe && { body: message.pipe(new PassThrough()) }),
    });
    await before(upstream);
    const sent = await pass(context, exchange, upstream, cacheStatus, tap);
    return { ...sent, upstream };
  } finally {
    response.off('close', leave);
  }
}

/** Whether a request without Content-Length has a body: Transfer-Encoding in HTTP/1.1, an open stream in HTTP/2. */
function unsizedBody({ message: { stream }, request }: Exchange): boolean {
  return stream ? !stream.endAfterHeaders : request.lines('transfer-encoding').length > 0;
}

/** Forwards the interim responses 102 and 103, and drops all others. */
export function passInterim(response: HttpResponse, status: number, headers: Fields): void {
  try {
    if (status === 102) response.writeProcessing();
    else if (status === 103) {
      const hints = groupByName(headers);
      if (hints.link !== undefined) response.writeEarlyHints(hints);
    }
  } catch {
    // Hints are optional, so those that Node rejects must not fail the request.
  }
}
