import { tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { readFromDisk, type StorePaths } from '../../storage/disk-reads.ts';
import type { AdmissionVerdict } from '../admission/admission.ts';
import type { Admitted } from '../admission/exchange.ts';
import type { Resolver } from '../admission/resolver.ts';
import type { HitContext } from '../cache/context.ts';
import type { Picker } from '../checks/picker.ts';
import { type ClientChannel, sendPrepared } from '../delivery/delivery.ts';
import type { OpenExchange } from '../exchanges.ts';
import { PreparedResponse } from '../messages/prepared-response.ts';
import { hasConnectionToken, markSignedIn } from '../messages/sign-in.ts';
import { type Parts, receive } from '../request-path.ts';
import { waitOf } from '../waits.ts';
import type { Snapshot } from './change-counters.ts';
import type { Passes } from './passes.ts';
import type { Relay } from './relay.ts';
import type { RequestLog } from './request-log.ts';
import type { DiskLocation, SharedIndex } from './shared-index.ts';
import type { ThreadCache } from './thread-cache.ts';

// The part of `request-path.ts` that an HTTP thread runs. Only the main thread decides what is cached. It publishes
// *notes* in the shared index: where a response is on disk, or that it is uncacheable. An HTTP thread can thus:
// - serve a hit from its own memory, or from the place on disk that a note names
// - *pass* a request directly to the origin, if a rule bypasses the cache or a note marks the URL as uncacheable
// - *relay* any other request to the main thread

export interface ThreadParts extends Pick<Parts, 'admission' | 'memory' | 'exchanges' | 'delivery'> {
  readonly context: HitContext;
  readonly resolver: Resolver;
  readonly directory: SharedIndex;
  readonly copies: ThreadCache;
  readonly disk: StorePaths | undefined;
  readonly passes: Passes | undefined;
  readonly picker: Picker;
  readonly relay: Relay;
  readonly log: RequestLog;
}

type Serve = (exchange: OpenExchange) => Promise<void>;

/** Serves a request that its connection has not answered from memory. */
export function handleInThread(parts: ThreadParts, channel: ClientChannel): void {
  const { exchanges, relay, log, context } = parts;
  const { message, response } = channel;
  // A request without `pipe` comes from the HTTP/1.1 fast path, which has already looked for a hit.
  const hit = message.pipe && !log.isFull && receive(parts, message, message.socket);
  if (hit instanceof PreparedResponse) {
    sendPrepared(hit, response);
    return;
  }
  const forward = () => relay.forward(message, response);
  const verdict = message.received as AdmissionVerdict | undefined;
  // NTLM and Negotiate authenticate the whole connection, so it must get no more cache hits. Mark it even if this
  // thread has not admitted the request, because the main thread may do so.
  if (verdict?.kind !== 'admitted' && hasConnectionToken(message.rawHeaders)) markSignedIn(message.socket);
  const admitted = verdict?.kind === 'admitted' && !response.destroyed ? verdict : undefined;
  const serve = admitted && choose(parts, admitted);
  // Near a quota, relay the request, so that the main thread queues or refuses those of all threads in order.
  const hasRoom = serve && exchanges.quotas.hasRoomAhead(admitted.client, context.options.originConnections);
  if (hasRoom && !admitted.request.rate?.take()) void exchanges.run(admitted, channel, serve, forward);
  else forward();
}

function choose(parts: ThreadParts, admitted: Admitted): Serve | undefined {
  const { context, directory, copies, disk, passes } = parts;
  const { request, resolved, bypass, action } = admitted;
  // Only the main thread does forward auth, and leases responses to a front.
  if (
    request.method !== 'GET' ||
    request.needsForwardAuth ||
    (request.isFromFront && context.deps.leaseIssuer)
  )
    return undefined;
  if (request.range !== undefined) return undefined;
  const passOn = () =>
    passes?.accepts(admitted) && !parts.picker.takesForShadow(resolved, context.deps.clock.monotonic())
      ? (exchange: OpenExchange) => pass(parts, passes, exchange)
      : undefined;
  if (bypass) return bypass === 'rule' && action?.kind !== 'respond' ? passOn() : undefined;
  const { note, snapshot } = directory.get(resolved.key16) ?? {};
  if (!note || !snapshot || request.directives.has('only-if-cached')) return undefined;
  if (note.kind === 'passed') return context.deps.clock.now() < 1000 * note.until ? passOn() : undefined;
  // If the thread has the response in memory and it was no hit, reading it again cannot help.
  const isCopied = copies
    .get(resolved.key16)
    .some((copy) => matchesIndexEntry(note, copy) && copies.validity(copy) === 'valid');
  if (!disk || isCopied || !request.directives.empty) return undefined;
  return async (exchange) => serveFromDisk(parts, exchange, await readFromDisk(disk, note), note, snapshot);
}

/** Whether the entry on disk is the one in the note. After a failed write, it is an older one. */
const matchesIndexEntry = (
  note: DiskLocation,
  { receivedAt, content }: { receivedAt: number; content: string },
): boolean => receivedAt >>> 0 === note.receivedAt && tagOf(content) === note.content;

/** Brings a response from the disk into memory, where the usual lookup decides whether it answers the request. */
function serveFromDisk(
  { copies, resolver, memory, relay }: ThreadParts,
  exchange: OpenExchange,
  replica: Replica | undefined,
  note: DiskLocation,
  snapshot: Snapshot,
): void {
  const { resolved, message, response } = exchange;
  if (replica?.key === resolved.key && matchesIndexEntry(note, replica))
    copies.add({ replica, encoded: {}, snapshot });
  if (response.destroyed) return;
  const hit = resolver.isCurrent(resolved) && memory.hit(exchange);
  if (!hit) {
    relay.forward(message, response);
    return;
  }
  relay.countUnsent(exchange, hit.body?.length ?? 0);
  sendPrepared(hit, response);
}

async function pass(
  { context, delivery, relay, log }: ThreadParts,
  passes: Passes,
  exchange: OpenExchange,
): Promise<void> {
  const { client, at, startedAt, response } = exchange;
  const reply = await passes.forward(exchange);
  relay.countUnsent(exchange, reply.body.whole?.length ?? 0);
  const sent = await delivery.send(reply, exchange, exchange);
  // The origin has got the request, so the main thread must not send it again.
  if ('failure' in sent) return response.destroy();
  const { status, bytes, headAt } = sent;
  const waitMs = headAt === undefined ? undefined : headAt - startedAt;
  const served = { status, bytes, size: bytes, source: reply.source, waitMs };
  log.add(client, exchange, at, startedAt, served, () => waitOf(context, exchange, reply));
}
