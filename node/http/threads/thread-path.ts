import type { World } from '../../../protocol/core/ports/world.ts';
import { SLICE_BYTES, type SlicedFile } from '../../../protocol/core/slices.ts';
import type { Kind } from '../../platform/gate.ts';
import type { SharedCounts } from '../../platform/shared-counts.ts';
import type { AdmissionVerdict } from '../admission/admission.ts';
import type { Admitted } from '../admission/exchange.ts';
import { FLOODED, kindOf } from '../admission/fetch-queue.ts';
import type { EdgeRequest } from '../admission/request.ts';
import type { Resolver } from '../admission/resolver.ts';
import type { HitContext } from '../cache/context.ts';
import type { Picker } from '../checks/picker.ts';
import { type ClientChannel, Handover, sendPrepared } from '../delivery/delivery.ts';
import { overflowingBytes } from '../delivery/overflow.ts';
import type { OpenExchange } from '../exchanges.ts';
import { hasBody } from '../messages/messages.ts';
import { PreparedResponse } from '../messages/prepared-response.ts';
import { hasConnectionToken, markSignedIn } from '../messages/sign-in.ts';
import { demandTimeOf, during } from '../messages/stopwatch.ts';
import { type Parts, receive } from '../request-path.ts';
import { parseRanges } from '../semantics/ranges.ts';
import { waitOf } from '../waits.ts';
import type { PassedUrls } from './passed-urls.ts';
import type { ThreadPasses } from './passes.ts';
import type { Relay } from './relay.ts';
import type { RelayQueue } from './relay-queue.ts';
import type { RequestLog } from './request-log.ts';
import type { StoredHits } from './stored-hits.ts';

// The part of `request-path.ts` that an HTTP thread runs. Only the main thread decides what is cached. A thread can:
// - serve a hit from its own memory, or from the store (`stored-hits.ts`)
// - *pass* a request directly to the origin, if a rule bypasses the cache or the URL is known to be uncacheable
// - *relay* any other request to the main thread, and let it wait while that is busy (`relay-queue.ts`)

export interface ThreadParts extends Pick<Parts, 'admission' | 'memory' | 'exchanges' | 'delivery'> {
  readonly context: HitContext;
  readonly resolver: Resolver;
  readonly passed: PassedUrls;
  /** See `Fills.shared`. */
  readonly fills: SharedCounts;
  readonly hits: StoredHits | undefined;
  readonly passes: ThreadPasses | undefined;
  readonly picker: Picker;
  readonly relay: Relay;
  readonly queue: RelayQueue;
  readonly metrics: World['metrics'];
  readonly log: RequestLog;
}

type Serve = (exchange: OpenExchange) => Promise<void>;

/** Serves a request that its connection has not answered from memory. */
export function handleInThread(parts: ThreadParts, channel: ClientChannel): void {
  const { log } = parts;
  const { message, response } = channel;
  // A request without `pipe` comes from the HTTP/1.1 fast path, which has already looked for a hit.
  const hit = message.pipe && !log.isFull && receive(parts, message, message.socket);
  if (hit instanceof PreparedResponse) {
    sendPrepared(hit, response);
    return;
  }
  const verdict = message.received as AdmissionVerdict | undefined;
  // NTLM and Negotiate authenticate the whole connection, so it must get no more cache hits. Mark it even if this
  // thread has not admitted the request, because the main thread may do so.
  if (verdict?.kind !== 'admitted' && hasConnectionToken(message.rawHeaders)) markSignedIn(message.socket);
  if (!servesItself(parts, channel)) relayInTurn(parts, channel, true);
}

/** Returns false if only the main thread can serve a request. */
function servesItself(parts: ThreadParts, channel: ClientChannel): boolean {
  const verdict = channel.message.received as AdmissionVerdict | undefined;
  if (verdict?.kind !== 'admitted' || channel.response.destroyed) return false;
  const serve = choose(parts, verdict, channel);
  if (!serve || verdict.request.limits?.take()) return false;
  void parts.exchanges.run(verdict, channel, serve, () => relayInTurn(parts, channel));
  return true;
}

/** Relays a request as soon as the main thread has room. With `mayRetry`, this thread tries it once more after a wait. */
function relayInTurn(parts: ThreadParts, channel: ClientChannel, mayRetry = false): void {
  const { admission, resolver, exchanges, queue, relay } = parts;
  const { message, response, stopwatch } = channel;
  if (queue.isClear || response.destroyed) {
    relay.forward(channel);
    return;
  }
  const verdict =
    (message.received as AdmissionVerdict | undefined) ??
    admission.admit(message, message.socket, stopwatch.startedAt);
  const admitted = verdict.kind === 'admitted' ? verdict : undefined;
  queue.add({
    network: exchanges.clientOf(message).prefixHash,
    kind: admitted ? kindInThread(parts, admitted) : 'cached',
    response,
    stopwatch,
    enter(hasWaited) {
      // Look again after a wait, because other requests may have filled the cache, unless the rules have changed.
      const retries = mayRetry && hasWaited && admitted && resolver.isCurrent(admitted.resolved);
      if (!retries || !servesItself(parts, channel)) relay.forward(channel);
    },
    expire() {
      if (!admitted || kindInThread(parts, admitted) === 'cached') relayInTurn(parts, channel, mayRetry);
      else void refuse(parts, admitted, channel);
    },
  });
}

/** Tells whether a request would begin a fetch. The crowd that joins a fill costs little, also during a flood. */
function kindInThread({ hits, fills }: ThreadParts, { request, resolved, action, bypass }: Admitted): Kind {
  const { key16 } = resolved;
  const isKnown = !bypass && (fills.elsewhere(key16) > 0 || hits?.mayHave(key16) !== false);
  return isKnown || action?.kind === 'respond' ? 'cached' : kindOf(request.method);
}

async function refuse(
  { context, exchanges, delivery, metrics, log }: ThreadParts,
  admitted: Admitted,
  channel: ClientChannel,
): Promise<void> {
  const { stopwatch } = channel;
  const { startedAt } = stopwatch;
  exchanges.quotas.fetches.limit.reject();
  metrics.count('edge_refused_total', { code: FLOODED.code });
  const sent = await delivery.refuse(FLOODED, channel, undefined, admitted.request);
  const source = { kind: 'none', error: FLOODED.code } as const;
  const served = sent && { ...sent, size: 0, source, waited: stopwatch.read() };
  if (served) log.add(admitted.client, admitted, demandTimeOf(context.deps, startedAt), startedAt, served);
}

function choose(
  parts: ThreadParts,
  admitted: Admitted,
  { message, response }: ClientChannel,
): Serve | undefined {
  const { context, passed, hits, passes, picker, exchanges } = parts;
  const { clock, leaseIssuer } = context.deps;
  const { client, request, resolved, bypass, action } = admitted;
  // Only the main thread does forward auth, and leases responses to a front.
  if (request.needsForwardAuth || (request.isFromFront && leaseIssuer) || action?.kind === 'respond')
    return undefined;
  // Near a quota, relay the request, so that the main thread queues or refuses those of all threads in order.
  const hasRoom = (connections = context.options.originConnections) =>
    exchanges.quotas.hasRoomAhead(client, connections);
  if (bypass || passed.has(resolved.key16, request.lane, clock.now())) {
    const mayPass = bypass ? bypass === 'rule' : !request.directives.has('only-if-cached');
    const isPlain = mayPass && request.method === 'GET' && request.range === undefined;
    return isPlain &&
      passes?.accepts(admitted) &&
      !picker.takesForShadow(resolved, clock.monotonic()) &&
      !picker.takesForHints(admitted, clock.monotonic()) &&
      hasRoom()
      ? (exchange) => pass(parts, passes, exchange)
      : undefined;
  }
  if (picker.hasTaken(admitted) || hasBody(message)) return undefined;
  // Ignore the limit of origin connections, which a hit does not need, unless pipelined hits could pile up.
  return hits?.mayHave(resolved.key16) && hasRoom(response.isQueued ? undefined : Number.POSITIVE_INFINITY)
    ? (exchange) => serveHit(parts, hits, exchange)
    : undefined;
}

async function serveHit(parts: ThreadParts, hits: StoredHits, exchange: OpenExchange): Promise<void> {
  const { context, resolver, picker, delivery, relay, log } = parts;
  const { client, resolved, response, stopwatch, at, startedAt } = exchange;
  const reply = await during(stopwatch, 'disk', hits.replyTo(exchange), true);
  const stored = reply?.source.stored;
  if (response.destroyed) return;
  if (
    !stored ||
    !resolver.isCurrent(resolved) ||
    picker.takes(exchange, stored, context.deps.clock.monotonic())
  )
    return relayInTurn(parts, exchange);
  // Relay a request that should overflow, because only the main thread knows which PoP has room.
  if (overflowingBytes(context, exchange, reply) > 0) return relayInTurn(parts, exchange);
  const release =
    stored.file && isLongRead(exchange.request, stored.file) ? relay.retain(stored.file.key) : undefined;
  const sent = await delivery.send(reply, exchange, exchange);
  // Retain the slices until the response closes if the main thread takes over, because it needs them too.
  if (release && 'failure' in sent && !response.destroyed) response.once('close', release);
  else release?.();
  if ('failure' in sent) {
    const { file, isReusable } = stored;
    if (!file || !(sent.failure instanceof Handover)) return relayInTurn(parts, exchange);
    return relay.forward(exchange, {
      file,
      fields: reply.fields,
      isReusable,
      fence: stored.replica.fence,
      configHash: stored.replica.configHash,
      headAt: sent.headAt,
      ...sent.failure.sent,
    });
  }
  const { status, bytes, headAt = startedAt } = sent;
  const served = {
    status,
    bytes,
    size: stored.replica.size,
    source: reply.source,
    waitMs: headAt - startedAt,
    waited: stopwatch.read(),
  };
  log.add(client, exchange, at, startedAt, served);
}

/** A short range is sent at once, and is not worth a message to the main thread. */
const isLongRead = ({ range }: EdgeRequest, { size }: SlicedFile): boolean =>
  parseRanges(range ?? '', size)?.some(({ start, end }) => end - start > SLICE_BYTES) ?? true;

async function pass(
  { context, delivery, log }: ThreadParts,
  passes: ThreadPasses,
  exchange: OpenExchange,
): Promise<void> {
  const { client, at, startedAt, response, stopwatch } = exchange;
  const reply = await passes.forward(exchange);
  const sent = await delivery.send(reply, exchange, exchange);
  // The origin has got the request, so the main thread must not send it again.
  if ('failure' in sent) return response.destroy();
  const { status, bytes, headAt } = sent;
  const waitMs = headAt === undefined ? undefined : headAt - startedAt;
  const served = { status, bytes, size: bytes, source: reply.source, waitMs, waited: stopwatch.read() };
  log.add(client, exchange, at, startedAt, served, () => waitOf(context, exchange, reply));
}
