import type { Exchange } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { freshen } from '../cache/freshen.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import type { Recording } from '../cache/partial-responses.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { firstOf } from '../semantics/fields.ts';
import { parseContentRange } from '../semantics/ranges.ts';
import { variantFor } from '../semantics/variants.ts';
import { forward, originRequest, pass } from './pass.ts';

/** Proxies a GET or HEAD with its conditions and range. A 206 may be kept, and a response to HEAD updates `held`. */
export async function forwardRange(
  context: EdgeContext,
  exchange: Exchange,
  status: string,
  held?: StoredResponse,
): Promise<Served> {
  const { deps } = context;
  const { request, resolved } = exchange;
  const ticket = deps.index.begin(resolved.key, resolved.key16, resolved.site.id);
  const requestedAt = deps.demand.now();
  let recording: Recording | undefined;
  const received = async (response: OriginResponse) => {
    const fetched = { ticket, requestedAt, receivedAt: deps.demand.now(), response };
    if (request.method === 'GET') recording = context.partials.record(exchange, fetched);
    else if (held) await freshenByHead(context, exchange, held, fetched);
  };
  const sent = await forward(
    context,
    exchange,
    originRequest(context, exchange, false),
    status,
    received,
    (piece) => recording?.add(piece),
  );
  if (sent.whole) recording?.finish();
  const { headers } = sent.upstream;
  // With the size of the range, a large resource would look cheap to copy.
  const size = parseContentRange(firstOf(headers, 'content-range'))?.size ?? sent.bytes;
  return { ...notFromStore(sent, 'pass'), size };
}

/** Proxies the response that a fill has received for the client's own range. A 206 may be kept. */
export async function passRange(
  context: EdgeContext,
  exchange: Exchange,
  fetched: Fetched,
  status: string,
): Promise<Served> {
  const { response } = fetched;
  const recording = context.partials.record(exchange, fetched);
  const sent = await pass(context, exchange, response, status, (piece) => recording?.add(piece));
  if (sent.whole) recording?.finish();
  const size = parseContentRange(firstOf(response.headers, 'content-range'))?.size ?? sent.bytes;
  return { ...notFromStore(sent, 'pass'), size };
}

/**
 * Updates a stored response from a 200 to HEAD (RFC 9111 §4.3.5). Freshens it if validators and length match, and drops
 * it if any differs. Does nothing if the 200 has no validator.
 */
async function freshenByHead(
  context: EdgeContext,
  exchange: Exchange,
  stored: StoredResponse,
  fetched: Fetched,
): Promise<void> {
  const { request, resolved } = exchange;
  const { response } = fetched;
  const { headers } = response;
  if (response.status !== 200 || stored.status !== 200 || request.conditional) return;
  if (variantFor(request.lines, response) !== stored.replica.variant) return;
  const received = (['etag', 'last-modified'] as const)
    .map((name) => [firstOf(headers, name), firstOf(stored.headers, name)] as const)
    .filter(([value]) => value !== undefined);
  if (received.length === 0) return;
  const { replica } = stored;
  const { size } = stored.file ?? replica;
  const { length = size } = response;
  if (length !== size || received.some(([value, known]) => value !== known)) {
    await context.deps.index.drop(replica.key16, replica.variant);
    return;
  }
  await freshen(context, request, resolved, stored, fetched);
}
