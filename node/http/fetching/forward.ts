import type { EdgeContext } from '../cache/context.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import { contentRange, PART_MAX } from '../cache/partial-responses.ts';
import type { EdgeRequest, Exchange } from '../cache/request.ts';
import type { Sent } from '../cache/response.ts';
import { type Fetched, type StoredResponse, storedFields } from '../cache/stored-response.ts';
import { firstOf } from '../caching/fields.ts';
import { freshen } from '../caching/freshening.ts';
import { unkeyedNames } from '../caching/request-fields.ts';
import { storability } from '../caching/storability.ts';
import { hasUnkeyedCoding } from '../caching/vary.ts';
import { forward, pass } from './pass.ts';

/**
 * Proxies a GET or HEAD with its conditions and range. With `keep`, caches a storable partial response. A response to
 * HEAD updates the stored response `held`.
 */
export async function forwardRange(
  context: EdgeContext,
  exchange: Exchange,
  status: string,
  keep = exchange.request.range !== undefined && exchange.request.method === 'GET',
  held?: StoredResponse,
): Promise<Served> {
  const { deps } = context;
  const { request, resolved } = exchange;
  const ticket = deps.index.begin(resolved.key, resolved.key16, resolved.site.id);
  const requestedAt = deps.demand.now();
  let receivedAt = requestedAt;
  const part = partRecorder(context, exchange);
  const sent = await forward(
    context,
    exchange,
    status,
    async (response) => {
      receivedAt = deps.demand.now();
      if (held && request.method === 'HEAD')
        await freshenByHead(context, request, held, { ticket, requestedAt, receivedAt, response });
    },
    keep ? part.add : undefined,
  );
  return part.finish(sent, { ticket, requestedAt, receivedAt, response: sent.upstream });
}

/** Proxies a partial response, and caches it if it is storable. */
export async function passPart(
  context: EdgeContext,
  exchange: Exchange,
  fetched: Fetched,
  status: string,
): Promise<Served> {
  const part = partRecorder(context, exchange);
  return part.finish(await pass(context, exchange, fetched.response, status, part.add), fetched);
}

/** Collects a proxied body for the cache of partial responses. */
function partRecorder({ partialResponses }: EdgeContext, { resolved, request }: Exchange) {
  const pieces: Buffer[] = [];
  let length = 0;
  return {
    add(piece: Buffer): void {
      length += piece.length;
      if (length <= PART_MAX) pieces.push(piece);
      else pieces.length = 0;
    },
    finish(sent: Sent, fetched: Fetched): Served {
      const { headers } = fetched.response;
      if (sent.status === 206 && pieces.length > 0)
        partialResponses.keep(resolved, request, fetched, Buffer.concat(pieces));
      // With the size of the range, a large resource would look cheap to copy.
      const size = contentRange(firstOf(headers, 'content-range'))?.size ?? sent.bytes;
      return { ...notFromStore(sent, 'pass', headers), size };
    },
  };
}

/**
 * Updates a stored response from a 200 to HEAD (RFC 9111 §4.3.5). Freshens it if validators and length match, and drops
 * it if any differs. Does nothing if the 200 has no validator.
 */
async function freshenByHead(
  { deps, options }: EdgeContext,
  request: EdgeRequest,
  stored: StoredResponse,
  { ticket, requestedAt, receivedAt, response }: Fetched,
): Promise<void> {
  if (response.status !== 200 || stored.replica.status !== 200 || request.conditional) return;
  const { headers } = response;
  if (hasUnkeyedCoding(headers, request.lines) || unkeyedNames(request.unknownHeaders, headers).length > 0)
    return;
  const received = (['etag', 'last-modified'] as const)
    .map((name) => [firstOf(headers, name), firstOf(stored.headers, name)] as const)
    .filter(([value]) => value !== undefined);
  if (received.length === 0) return;
  const { replica } = stored;
  const { length = replica.size } = response;
  if (length !== replica.size || received.some(([value, known]) => value !== known)) {
    await deps.index.drop(replica.key16, replica.variant);
    return;
  }
  const verdict = storability(request, response, options.heuristic, response.receivedAt);
  if (!verdict.store) return;
  const fields = freshen(stored.headers, storedFields(response, verdict.omit), response.receivedAt);
  if (fields) await deps.index.refresh(ticket, replica, fields, requestedAt, receivedAt);
}
