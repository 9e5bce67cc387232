import type { Site } from '../../../protocol/charter/charter.ts';
import { coded } from '../../../protocol/errors.ts';
import { addressText, senderAddress } from '../../platform/address.ts';
import type { Exchange, ResolvedRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { addTrailers, drained, type Sent } from '../delivery/delivery.ts';
import { bodiless, type HttpResponse, hasBody } from '../messages/messages.ts';
import type { OriginRequest, OriginResponse } from '../origins/origin.ts';
import { endToEnd, type Fields, groupByName } from '../semantics/fields.ts';
import { hasEvents } from '../semantics/media-types.ts';
import { markPrivate } from '../semantics/policy.ts';
import { isDropped, NARROWING } from '../semantics/request-fields.ts';
import { canonicalEncodings } from '../semantics/vary.ts';
import { Upload } from './request-body.ts';

const NO_BYTES = new Uint8Array();

/**
 * Returns the headers for an origin request. `whole` requests a complete, storable response: it omits conditions and
 * ranges, and normalizes Accept-Encoding unless a signature may cover it.
 */
export function forwarded(
  { via }: EdgeContext,
  { request, resolved }: ResolvedRequest,
  whole: boolean,
): Fields {
  const { isVerbatim } = request;
  const fields: [string, string][] = [];
  let cookies: string | undefined;
  for (const field of endToEnd(request.raw)) {
    const name = field[0];
    if (name === 'cookie') {
      // HTTP/2 may split Cookie into several lines (RFC 9113 §8.2.3).
      cookies = cookies === undefined ? field[1] : `${cookies}; ${field[1]}`;
      continue;
    }
    if (isDropped(name, isVerbatim) || (whole && NARROWING.has(name))) continue;
    if (name !== 'accept-encoding' || !whole || isVerbatim) fields.push(field);
  }
  if (cookies !== undefined) fields.push(['cookie', cookies]);
  const accepted = whole && !isVerbatim ? request.lines('accept-encoding') : [];
  if (accepted.length > 0) fields.push(['accept-encoding', canonicalEncodings(accepted) || 'identity']);
  fields.push(['via', request.via === undefined ? via : `${request.via}, ${via}`]);
  fields.push(['x-forwarded-host', resolved.host], ['x-forwarded-proto', request.secure ? 'https' : 'http']);
  return fields;
}

/**
 * Returns the origin request for a client's request that is proxied, without its body. Only a request whose response
 * `isNeverShared` names the client, because the origin could tailor the response to the address.
 */
export function originRequest(
  context: EdgeContext,
  exchange: Exchange,
  isNeverShared: boolean,
): OriginRequest {
  const { request, resolved, client, permit } = exchange;
  const { site, host } = resolved;
  const fields = forwarded(context, exchange, false);
  const namesClient = isNeverShared && site.clientAddress !== false && client.address !== '';
  return {
    site,
    host,
    path: isNeverShared && !site.private ? resolved.verbatim : request.path,
    method: request.method,
    headers: namesClient
      ? [...fields, ['x-forwarded-for', addressText(senderAddress(client.address))]]
      : fields,
    network: permit.network,
    signal: permit.signal,
  };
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

/** Streams an origin response to the client, with backpressure. Throws `HTTP_OVERLOADED` for too many event streams. */
export async function pass(
  context: EdgeContext,
  { request, response, resolved, permit }: Exchange,
  upstream: OriginResponse,
  cacheStatus: string,
  tap?: (chunk: Buffer) => void,
): Promise<Proxied> {
  const gone = () => upstream.body.destroy();
  if (response.destroyed) {
    gone();
    return { status: upstream.status, bytes: 0, whole: false };
  }
  permit.signal.addEventListener('abort', gone);
  const events = hasEvents(upstream.headers) ? context.streams.open('events', permit.signal) : undefined;
  response.writeHead(upstream.status, proxiedHead(context, resolved.site, upstream.headers, cacheStatus));
  let bytes = 0;
  let whole = false;
  try {
    if (request.method === 'HEAD' || bodiless(upstream.status)) {
      for await (const _nothing of upstream.body) break;
    } else {
      // The client must not have to wait for the first event to get the head.
      if (events) response.write(NO_BYTES);
      for await (const chunk of upstream.body as AsyncIterable<Buffer>) {
        await permit.received(chunk.length);
        bytes += chunk.length;
        events?.count('out', chunk.length);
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
  request: OriginRequest,
  cacheStatus: string,
  before: (upstream: OriginResponse) => Promise<void> | undefined = () => undefined,
  tap?: (chunk: Buffer) => void,
): Promise<Proxied & { readonly upstream: OriginResponse }> {
  await exchange.permit.beforeFetch();
  const upload = hasBody(exchange.message) ? new Upload(context, exchange) : undefined;
  const [length] = exchange.request.lines('content-length');
  const headers: Fields = length ? [...request.headers, ['content-length', length]] : request.headers;
  const upstream = await context.deps.origin
    .fetch(upload ? { ...request, headers, body: upload.body } : request)
    .catch((error) => Promise.reject(upload?.failure ?? error));
  await before(upstream);
  const sent = await pass(context, exchange, upstream, cacheStatus, tap);
  return { ...sent, upstream };
}

/** Forwards the interim responses 102 and 103, and drops all others. HTTP/1.0 has none (RFC 9110 §15.2). */
export function passInterim(response: HttpResponse, status: number, headers: Fields): void {
  if (response.req?.httpVersion === '1.0') return;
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
