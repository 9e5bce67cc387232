import { isErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import { NO_TRACER, type Tracer } from '../../../protocol/core/ports/tracer.ts';
import {
  INLINE_BYTES,
  type OfferedReplica,
  offerIn,
  REPLICA_PROTOCOL,
  REPLICA_REQUESTS_MAX,
  type ReplicaReply,
  type ReplicaRequest,
} from '../../../protocol/replication/messages.ts';
import { decompress } from '../../platform/compression.ts';

/** Deadline of a call to a parent, which may have to wait for the origin, real ms. */
const OBTAIN_DEADLINE_MS = 20_000;
/** Maximum concurrent batches per PoP. More than one hides the round trip. */
const CALLS_MAX = 4;
/** Up to this many calls, a request with `inlineBytes` gets its own, so that it waits for no other one. */
const SINGLE_CALLS_MAX = 20;
/** Maximum concurrent fetches per parent. Requests for stored replicas must not queue behind a slow origin. */
const FETCHES_MAX = REPLICA_PROTOCOL.concurrency - SINGLE_CALLS_MAX;

interface Waiting {
  readonly request: ReplicaRequest;
  readonly done: (reply: ReplicaReply) => void;
  readonly fail: (error: unknown) => void;
}

interface Holder {
  calls: number;
  readonly waiting: Waiting[];
}

/**
 * Requests replicas from other PoPs. Requests that queue up behind calls in progress are sent as one batch, which
 * reduces the overhead for small responses.
 */
export class ReplicaRequests {
  readonly deadlineMs: number;
  readonly #streams: Streams;
  readonly #clock: Clock;
  readonly #replied: (holder: PopId, ms: number) => void;
  readonly #tracer: Tracer;
  readonly #holders = new Map<PopId, Holder>();
  readonly #fetches = new Map<PopId, { running: number; readonly queued: Set<() => void> }>();

  /** `deadlineMs` limits a call to a holder. `replied` receives how long a PoP took to reply from its own store, ms. */
  constructor(
    streams: Streams,
    clock: Clock,
    deadlineMs: number,
    replied: (holder: PopId, ms: number) => void,
    tracer = NO_TRACER,
  ) {
    this.#tracer = tracer;
    this.#streams = streams;
    this.#clock = clock;
    this.deadlineMs = deadlineMs;
    this.#replied = replied;
  }

  /** Returns `undefined` if the PoP has no such replica. Throws `CANCELLED` or any error of `Streams.call`. */
  async send(
    holder: PopId,
    request: ReplicaRequest,
    signal?: AbortSignal,
  ): Promise<OfferedReplica | undefined> {
    const reply = await this.#tracer.call(
      { name: 'peer request', attributes: { 'presage.peer': holder } },
      (traceparent) =>
        request.fetchOnBehalf
          ? this.#obtain(holder, { ...request, traceparent }, signal)
          : this.#join(holder, { ...request, traceparent }, signal),
    );
    if (signal?.aborted) throw new PresageError('CANCELLED');
    if (typeof reply !== 'string') return withPlainBody(offerIn(reply), request);
    const code = isErrorCode(reply) ? reply : 'WIRE_SCHEMA';
    throw new PresageError('PEER_REFUSED', `the peer refused: ${code}`, { code });
  }

  /** Sends one request without batching, because the peer may have to wait for the origin. */
  async #obtain(holder: PopId, request: ReplicaRequest, signal?: AbortSignal): Promise<ReplicaReply> {
    const deadline = this.#clock.monotonic() + OBTAIN_DEADLINE_MS;
    const fetches = this.#fetches.getOrInsertComputed(holder, () => ({
      running: 0,
      queued: new Set<() => void>(),
    }));
    if (fetches.running < FETCHES_MAX) fetches.running += 1;
    else await turnIn(fetches.queued, signal);
    try {
      const options = { deadlineMs: deadline - this.#clock.monotonic(), ...(signal && { signal }) };
      const [reply] = await this.#streams.call(holder, REPLICA_PROTOCOL, [request], options);
      return reply ?? 'WIRE_SCHEMA';
    } finally {
      const [next] = fetches.queued;
      if (next) next();
      else fetches.running -= 1;
    }
  }

  #join(pop: PopId, request: ReplicaRequest, signal?: AbortSignal): Promise<ReplicaReply> {
    return new Promise((done, fail) => {
      signal?.addEventListener('abort', () => fail(new PresageError('CANCELLED')), { once: true });
      const holder = this.#holders.getOrInsertComputed(pop, () => ({ calls: 0, waiting: [] }));
      const waiting = { request, done, fail };
      const isSingle = request.inlineBytes !== undefined && holder.calls < SINGLE_CALLS_MAX;
      if (!isSingle) holder.waiting.push(waiting);
      if (isSingle || holder.calls < CALLS_MAX) void this.#call(pop, holder, isSingle ? waiting : undefined);
    });
  }

  async #call(pop: PopId, holder: Holder, single: Waiting | undefined): Promise<void> {
    holder.calls += 1;
    const next = () => holder.waiting.splice(0, REPLICA_REQUESTS_MAX);
    for (let batch = single ? [single] : next(); batch.length > 0; batch = next()) {
      const startedAt = this.#clock.monotonic();
      try {
        const requests = batch.map(({ request }) => request);
        const replies = await this.#streams.call(pop, REPLICA_PROTOCOL, requests, {
          deadlineMs: this.deadlineMs,
        });
        if (replies.length === 0) throw new PresageError('WIRE_SCHEMA', 'no reply to any request');
        if ((requests[0]?.inlineBytes ?? 0) <= INLINE_BYTES)
          this.#replied(pop, this.#clock.monotonic() - startedAt);
        for (const reply of replies) batch.shift()?.done(reply);
        holder.waiting.unshift(...batch);
      } catch (error) {
        // Fail the queued requests too, so that their callers can try other holders immediately.
        for (const { fail } of [...batch, ...holder.waiting.splice(0)]) fail(error);
      }
    }
    holder.calls -= 1;
    if (holder.calls === 0) this.#holders.delete(pop);
  }
}

/** Adds a function to `queue`, and resolves when it is called. Throws `CANCELLED`. */
function turnIn(queue: Set<() => void>, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    const start = () => queue.delete(start) && resolve();
    queue.add(start);
    signal?.addEventListener('abort', () => queue.delete(start) && reject(new PresageError('CANCELLED')));
  });
}

/** Throws `CONTENT_MISMATCH` if a compressed body is damaged, or expands beyond what was requested. */
function withPlainBody(
  offered: OfferedReplica | undefined,
  { inlineBytes = 0 }: ReplicaRequest,
): OfferedReplica | undefined {
  if (!offered || typeof offered.body === 'string' || offered.body.length >= offered.replica.size)
    return offered;
  // A view of the decoder's buffer would keep all of that in memory.
  return { ...offered, body: new Uint8Array(decompress(offered.body, Math.max(INLINE_BYTES, inlineBytes))) };
}
