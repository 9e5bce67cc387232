import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import { freshen, isRevalidable } from '../cache/freshen.ts';
import type { Reply } from '../cache/reply.ts';
import type { Source } from '../cache/source.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import { firstOf } from '../semantics/fields.ts';
import { outlives } from '../semantics/removals.ts';
import { variantFor } from '../semantics/variants.ts';
import { originRequest } from './origin-request.ts';
import { askOrigin, passedReply, type Tap } from './pass.ts';

/** Proxies a GET or HEAD with its conditions and range. A 206 may be kept, and a response to HEAD updates `held`. */
export async function forwardRead(
  context: EdgeContext,
  exchange: Exchange,
  source: Omit<Source, 'kind'>,
  held?: StoredResponse,
): Promise<Reply> {
  const { request } = exchange;
  const fetched = await sendRead(context, exchange);
  if (request.method === 'GET') return passRange(context, exchange, fetched, source);
  if (held && request.lane !== 'personal' && !request.directives.has('no-store'))
    await freshenByHead(context, exchange, held, fetched);
  return passedReply(context, exchange, fetched.response, source);
}

/** Sends a GET or HEAD with its conditions and range. Throws `HTTP_*` or `ORIGIN_*`. */
export function sendRead(context: EdgeContext, exchange: Exchange): Promise<Fetched> {
  const { request, permit, resolved, hasBody } = exchange;
  if (request.lane === 'personal' && request.mustRestore) request.restore();
  const send = () => askOrigin(context, exchange, originRequest(context, exchange, false));
  return hasBody ? send() : context.sliceTurns.sendOwn({ network: permit.network, key: resolved.key }, send);
}

/** Passes on the response to the client's own range. A 206 may be kept. */
export function passRange(
  context: EdgeContext,
  exchange: Exchange,
  fetched: Fetched,
  source: Omit<Source, 'kind'>,
): Reply {
  const recording = context.partials.record(exchange, fetched);
  const tap: Tap | undefined = recording && {
    add: recording.add,
    ended: ({ isComplete }) => isComplete && recording.finish(),
  };
  return passedReply(context, exchange, fetched.response, source, tap);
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
  if (outlives(resolved, response)) return;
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
  if (isRevalidable(context, stored)) await freshen(context, resolved, stored, fetched);
}
