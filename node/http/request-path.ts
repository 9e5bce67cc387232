import { codeOf, type ErrorCode, PresageError } from '../../protocol/core/errors.ts';
import type { Admission, AdmissionVerdict, Arrived, Refusal } from './admission/admission.ts';
import { type Admitted, type Exchange, takesHints } from './admission/exchange.ts';
import { FLOODED, kindOf } from './admission/fetch-queue.ts';
import type { Cache, Found } from './cache/cache.ts';
import type { EdgeContext } from './cache/context.ts';
import type { PendingLease } from './cache/lease-issuer.ts';
import { orElse, ownReply, type Reply } from './cache/reply.ts';
import type { Checks } from './checks/checks.ts';
import { type ClientChannel, type Delivery, sendPrepared } from './delivery/delivery.ts';
import { fixedReply, replyAboveLimit } from './delivery/fixed-response.ts';
import { overflowReply } from './delivery/overflow.ts';
import type { Exchanges, OpenExchange } from './exchanges.ts';
import type { Confirmations } from './fills/confirmations.ts';
import { continuedReply } from './fills/continued-reply.ts';
import type { Slices } from './fills/slices/slices.ts';
import type { MemoryHits } from './memory-hits.ts';
import type { ClientSocket } from './messages/messages.ts';
import { PreparedResponse } from './messages/prepared-response.ts';
import { during } from './messages/stopwatch.ts';
import type { HubBranches } from './misses/hub-branches.ts';
import type { Misses } from './misses/misses.ts';
import type { EarlyHints } from './prefetch/early-hints.ts';
import type { Authorizer } from './proxy/authorizer.ts';
import type { OriginProxy } from './proxy/proxy.ts';
import type { Reports } from './reports.ts';

// The story of a request, from top to bottom. First decide, then send: only `delivery` writes to the client.

export interface Parts {
  readonly context: EdgeContext;
  readonly admission: Admission;
  readonly memory: MemoryHits;
  readonly exchanges: Exchanges;
  readonly proxy: OriginProxy;
  readonly authorizer: Authorizer;
  readonly hints: EarlyHints;
  readonly cache: Cache;
  readonly checks: Checks;
  readonly confirmations: Confirmations;
  readonly misses: Misses;
  readonly branches: HubBranches;
  readonly slices: Slices;
  readonly delivery: Delivery;
  readonly reports: Reports;
}

/** Called before anything is sent. `isHit` tells whether the response is in memory. */
export type OnAdmitted = (admitted: Admitted, isHit: boolean) => void;

/** Phases 1 and 2 create no promise, and run in every thread. Connections write a prepared response themselves. */
export function receive(
  { admission, memory }: Pick<Parts, 'admission' | 'memory'>,
  head: Arrived,
  socket: ClientSocket,
  onAdmitted?: OnAdmitted,
  arrival = head.arrival,
): PreparedResponse | AdmissionVerdict {
  // 1. Admit: who asks, for which resource, under which rules?
  const verdict = admission.admit(head, socket, arrival?.at);
  if (verdict.kind !== 'admitted') return verdict;
  // 2. Answer from memory.
  const hit = memory.hit(verdict, arrival);
  onAdmitted?.(verdict, hit !== undefined);
  return hit ?? verdict;
}

/** Serves a request from any kind of connection, in the main thread. `isAgain` if it has been admitted before. */
export function handle(parts: Parts, channel: ClientChannel, onAdmitted?: OnAdmitted, isAgain = false): void {
  const { exchanges, delivery, reports } = parts;
  const { message, response, stopwatch } = channel;
  if (exchanges.mustWait(channel)) {
    handleInTurn(parts, channel, onAdmitted);
    return;
  }
  const received =
    response.begun || isAgain
      ? parts.admission.admit(message, message.socket, stopwatch.startedAt)
      : ((message.received as AdmissionVerdict | undefined) ??
        receive(parts, message, message.socket, onAdmitted, stopwatch.arrival));
  const refuse = async (refusal: Refusal, pendingLease?: PendingLease) =>
    reports.refused(
      refusal,
      channel,
      await delivery.refuse(refusal.error, channel, pendingLease, refusal.request),
    );
  if (received instanceof PreparedResponse) sendPrepared(received, response);
  else if (received.kind === 'answered') void delivery.send(ownReply(received.response), channel);
  else if (received.kind === 'purge')
    void received.answer(message).then((own) => delivery.send(ownReply(own), channel));
  else if (received.kind === 'refused') void refuse(received);
  // A pipelined request takes no place of `concurrency` before its turn. It could not use it, and others would get 429.
  else if (response.isQueued && received.request.limits?.countsResponses)
    handleInTurn(parts, channel, onAdmitted);
  else {
    // 3. Wait for the client's turn.
    const run = async () => {
      let isOutdated = false;
      const attempt = (exchange: OpenExchange) =>
        serve(parts, exchange).catch((failure: unknown) => {
          isOutdated = mayBeginAgain(parts, exchange, codeOf(failure));
          if (!isOutdated) throw failure;
        });
      await exchanges.run(received, channel, attempt, refuse);
      if (isOutdated && !response.destroyed) handle(parts, channel, undefined, true);
    };
    reports.recorder.around(message, stopwatch.startedAt, run);
  }
}

/** Whether a guest's read has not reached the origin under a charter that has since been replaced. It then begins again. */
const mayBeginAgain = ({ context }: Parts, exchange: OpenExchange, failure: ErrorCode | undefined): boolean =>
  failure === 'ORIGIN_UNREACHABLE' &&
  exchange.request.method === 'GET' &&
  exchange.request.lane === 'anonymous' &&
  !(exchange.hasBody || exchange.bypass || exchange.response.begun || exchange.response.headersSent) &&
  context.deps.site(exchange.resolved.name) !== exchange.resolved.site;

/** Serves a pipelined request once the earlier responses of its connection are complete, and have left their places. */
function handleInTurn(parts: Parts, channel: ClientChannel, onAdmitted?: OnAdmitted): void {
  const { response, stopwatch } = channel;
  const endWait = stopwatch.begin('client');
  const closed = () => stopwatch.stop();
  response.once('close', closed);
  response.once('drain', async () => {
    response.off('close', closed);
    endWait();
    await parts.context.deps.yieldTurn();
    if (!response.destroyed) handle(parts, channel, onAdmitted);
  });
}

/** Finds the reply, without writing to the client. */
async function choose(parts: Parts, exchange: OpenExchange): Promise<Reply> {
  const { proxy, authorizer, hints } = parts;
  const { request, resolved, action } = exchange;
  if (action?.kind === 'respond') return fixedReply(resolved, action);
  const exceeded =
    request.limits &&
    (await during(exchange.stopwatch, 'quota', request.limits.takePatiently(parts.context.deps.clock)));
  if (exceeded) return replyAboveLimit(exceeded, parts.context.deps.clock.now());
  if (takesHints(exchange)) await hints.send(exchange);
  if (exchange.bypass) {
    await turnToFetch(parts, exchange)?.catch((error) => refuseTurn(parts, error));
    return proxy.forward(exchange);
  }
  return request.needsForwardAuth
    ? authorizer.guard(exchange, () => read(parts, exchange))
    : read(parts, exchange);
}

async function read(parts: Parts, exchange: OpenExchange): Promise<Reply> {
  const { proxy, misses, checks } = parts;
  const passed = proxy.forwardManyRanges(exchange);
  if (passed) return passed;
  const redirecting = parts.branches.redirect(exchange);
  const redirect = redirecting && (await redirecting);
  if (redirect) return redirect;

  // 4. Look up.
  const found = await lookUp(parts, exchange);

  // 5. Fetch: now, in the background, or if the stored body turns out to be lost.
  if (!found.reply || (found.stale && !(await misses.renewals.start(exchange, found.stale))))
    return misses.fetch(exchange, found);
  const hit = orElse(found.reply, () => misses.fetch(exchange, { why: found.why }));
  return checks.sampled(exchange, hit, parts.context.deps.clock.monotonic());
}

/** A miss may have to wait for its turn, and is then looked up again. Joining a fill needs no turn. */
async function lookUp(parts: Parts, exchange: Exchange): Promise<Found> {
  const { cache, confirmations, misses } = parts;
  let found = await cache.lookUp(exchange);
  const turn =
    !found.reply &&
    !misses.isFilling(exchange.resolved) &&
    turnToFetch(parts, exchange, found.stale !== undefined);
  if (turn) {
    const failure = await turn.catch((error: unknown) => error);
    if (failure && failure !== FLOODED) throw failure;
    found = await cache.lookUp(exchange);
    // Refuse after a wait in vain only if no other request has fetched the response or begun its fill meanwhile.
    if (failure && !found.reply && !misses.isFilling(exchange.resolved)) refuseTurn(parts, failure);
  }
  return found.stale?.validity === 'unconfirmed' ? confirmations.resolve(exchange, found.stale) : found;
}

/** Rejects with `HTTP_OVERLOADED` after a long wait, unless the response `isStored` and only needs its revalidation. */
const turnToFetch = (
  { exchanges }: Parts,
  { request, permit }: Exchange,
  isStored = false,
): Promise<void> | undefined =>
  exchanges.quotas.fetches.turn(
    permit.network,
    isStored ? 'cached' : kindOf(request.method),
    permit.signal,
    permit.stopwatch,
  );

function refuseTurn({ exchanges }: Parts, failure: unknown): never {
  if (failure === FLOODED) exchanges.quotas.fetches.limit.reject();
  throw failure;
}

/** Gives a reply all the bytes that its request wants: those of a file that has grown, and those of its slices. */
async function completed({ misses, slices }: Parts, exchange: Exchange, chosen: Reply): Promise<Reply> {
  const reply = exchange.request.range === undefined ? chosen : await misses.growth.follow(exchange, chosen);
  return reply.file ? slices.complete(exchange, reply) : reply;
}

/** Completes a reply, unless the link is full and another PoP can send it. */
const hereOrElsewhere = (parts: Parts, exchange: Exchange, chosen: Reply): Reply | Promise<Reply> =>
  overflowReply(parts.context, exchange, chosen) ?? completed(parts, exchange, chosen);

/** Returns what to send in place of a reply whose body has failed. Throws that failure if there is nothing. */
export async function replaced(
  { slices }: Parts,
  exchange: Exchange,
  reply: Reply,
  failure: unknown,
): Promise<Reply> {
  const other = await reply.fallback?.(failure);
  if (!other) throw failure;
  return slices.complete(exchange, other);
}

/** Lets a reply continue from other sources if its body fails after the first byte. */
const continued = (parts: Parts, exchange: Exchange, reply: Reply): Reply =>
  continuedReply(parts.context, exchange, reply, (failed, failure) =>
    replaced(parts, exchange, failed, failure),
  );

async function serve(parts: Parts, exchange: OpenExchange): Promise<void> {
  const { slices, delivery, reports } = parts;
  const { begun } = exchange.response;
  if (begun) exchange.request.limits?.resume();
  // Continue a file that an HTTP thread has begun to send. No other reply is possible, whatever has happened since.
  let next = begun
    ? slices.rest(exchange, begun, exchange.at)
    : await hereOrElsewhere(parts, exchange, await choose(parts, exchange));
  for (;;) {
    const chosen = next;
    if (mayBeginAgain(parts, exchange, chosen.source.error)) throw new PresageError('ORIGIN_UNREACHABLE');
    const { reply, ended } = reports.watched(exchange, continued(parts, exchange, chosen));

    // 6. Deliver.
    const sent = await delivery.send(reply, exchange, exchange);
    if (!('failure' in sent)) {
      // 7. Report.
      reply.ended?.(sent);
      ended?.(sent);
      return reports.delivered(exchange, reply, sent);
    }

    // The body has failed before its first byte, so the client can still get another reply.
    next = await replaced(parts, exchange, chosen, sent.failure);
  }
}

/** Phases 4 and 5 for the request of a child, which runs the others itself. A stale response would be of no use to it. */
export async function replyToChild(parts: Parts, exchange: Exchange): Promise<Reply> {
  const { misses } = parts;
  const { reply, ...found } = await lookUp(parts, exchange);
  const hit =
    reply?.source.stored && reply.source.kind === 'hit' && orElse(reply, () => misses.fetch(exchange, found));
  return continued(
    parts,
    exchange,
    await completed(parts, exchange, hit || (await misses.fetch(exchange, found))),
  );
}
