import { PassThrough } from 'node:stream';
import { siteAllows } from '../../../protocol/charter/charter.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Exchange, Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Lookup } from '../cache/lookup.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import type { Fetched } from '../cache/stored-response.ts';
import type { Fills } from '../fills/fills.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { whyNotStored } from '../semantics/terms.ts';
import { forwardGrpc, isGrpcCall } from './grpc.ts';
import { forward, originRequest } from './pass.ts';
import { openTunnel } from './tunnels.ts';

/** Safe methods (RFC 9110 §9.2.1). */
const SAFE = new Set(['GET', 'HEAD', 'OPTIONS', 'PROPFIND', 'REPORT', 'SEARCH']);
/** Maximum write backlog of a POST response, bytes. Beyond it, the response is not stored. */
const WAITING_MAX = 4 * 1024 * 1024;

/**
 * Proxies an upgrade, a request with a method other than GET or HEAD, or one with the Cache-Status `bypass`. A successful unsafe request invalidates its
 * target, and the URLs on the same host in Location and Content-Location (RFC 9111 §4.4).
 */
export async function forwardUnsafe(
  context: EdgeContext,
  lookup: Lookup,
  fills: Fills,
  exchange: Exchange,
  bypass?: string,
): Promise<Served> {
  const { deps, pop } = context;
  const { request, resolved } = exchange;
  const invalidateAfter = async ({ status, headers }: OriginResponse) => {
    if (!SAFE.has(request.method) && status < 400)
      await invalidate(context, lookup, fills, resolved, headers);
  };
  if (exchange.message.upgrade) return openTunnel(context, exchange, invalidateAfter);
  if (isGrpcCall(request)) return forwardGrpc(context, exchange);
  const ticket = deps.index.begin(resolved.key, resolved.key16, resolved.site.id);
  const requestedAt = deps.demand.now();
  let copy: PassThrough | undefined;
  const sent = await forward(
    context,
    exchange,
    originRequest(context, exchange, true),
    `${pop}; ${bypass ?? 'fwd=method'}`,
    async (response) => {
      await invalidateAfter(response);
      if (request.method !== 'POST' || !siteAllows(resolved.site, context.options.name)) return;
      const target = relatedKey(lookup, resolved, firstOf(response.headers, 'content-location') || undefined);
      if (target === resolved.key16)
        copy = storePostResponse(context, fills, exchange, {
          ticket,
          requestedAt,
          receivedAt: deps.demand.now(),
          response,
        });
    },
    (chunk) => {
      if (!copy || copy.destroyed) return;
      if (copy.writableLength + chunk.length > WAITING_MAX)
        copy.destroy(new PresageError('CONTENT_TOO_LARGE'));
      else copy.write(chunk);
    },
  ).catch((error) => {
    copy?.destroy(new PresageError('CANCELLED'));
    throw error;
  });
  if (sent.whole) copy?.end();
  else copy?.destroy(new PresageError('CANCELLED'));
  return notFromStore(sent, 'pass');
}

/**
 * Stores a POST response with explicit freshness for later GET requests (RFC 9110 §9.3.3). The caller must check that
 * Content-Location equals the request target. Returns the stream to copy the body into, or `undefined` if the response
 * may not be stored.
 */
function storePostResponse(
  context: EdgeContext,
  fills: Fills,
  { request, resolved, permit }: Exchange,
  fetched: Fetched,
): PassThrough | undefined {
  const { status, receivedAt } = fetched.response;
  const { hasAuthorization, directives, lines, path } = request;
  const terms = context.termsOf(resolved, fetched.response, receivedAt);
  if (status !== 200 || !terms.isExplicit || terms.lifetimeMs === 0 || whyNotStored(request, terms))
    return undefined;
  const body = new PassThrough();
  body.on('error', () => undefined);
  fills.storeFetched(
    {
      resolved,
      path,
      lines,
      headers: [],
      hasAuthorization,
      directives,
      stored: undefined,
      staleIfError: false,
      source: 'client',
      askPeers: false,
      uncollapsed: true,
      extent: 'whole',
      requester: { network: permit.network },
    },
    { ...fetched, response: { ...fetched.response, body } },
  );
  return body;
}

/** Drops all variants of the resource, of equivalent URLs, and of same-host Location and Content-Location URLs. */
async function invalidate(
  context: EdgeContext,
  lookup: Lookup,
  fills: Fills,
  resolved: Resolved,
  headers: Fields,
): Promise<void> {
  const { index, lender } = context.deps;
  const keys = new Set([resolved.key16]);
  for (const name of ['location', 'content-location']) {
    const related = relatedKey(lookup, resolved, firstOf(headers, name));
    if (related) keys.add(related);
  }
  for (const other of context.equivalentUrls.of(resolved.key, resolved.key16)) keys.add(other.key16);
  for (const key16 of keys) {
    fills.invalidate(key16);
    const replicas = [...(await index.load(key16))];
    for (const { variant } of replicas) await index.drop(key16, variant);
    if (replicas.length > 0) await lender?.invalidate(key16);
  }
}

function relatedKey(lookup: Lookup, resolved: Resolved, reference: string | undefined) {
  if (reference === undefined) return undefined;
  try {
    const url = new URL(reference, `http://${resolved.host}${resolved.path}`);
    const related = lookup.resolve(url.host, url.pathname + url.search);
    return related.host === resolved.host ? related.key16 : undefined;
  } catch {
    return undefined;
  }
}
