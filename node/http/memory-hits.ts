import { PIECE_BYTES } from '../../protocol/ports/blobs.ts';
import { Admission } from './admission/admission.ts';
import type { Client, Clients } from './admission/client.ts';
import type { CountedRequest, EdgeRequest, ResolvedRequest } from './admission/request.ts';
import type { HitContext } from './cache/context.ts';
import type { Lookup } from './cache/lookup.ts';
import type { Served } from './cache/observation.ts';
import type { StoredResponse } from './cache/stored-response.ts';
import { PreparedResponses } from './delivery/prepared-responses.ts';
import type { FindHit } from './messages/known-requests.ts';
import { type HttpRequest, hasBody } from './messages/messages.ts';
import type { PreparedResponse } from './messages/prepared-response.ts';
import { evaluate, type Precondition } from './semantics/validators.ts';

/** Reports a response. The request arrived `at` demand ms and `startedAt` monotonic ms. */
export type OnServed = (
  client: Client,
  requested: CountedRequest,
  at: number,
  startedAt: number,
  served: Served,
) => void;

/** Finds fresh responses in memory without creating a promise. */
export class MemoryHits {
  readonly #context: HitContext;
  readonly #lookup: Lookup;
  readonly #clients: Clients;
  readonly #admission: Admission;
  readonly #prepared: PreparedResponses;
  readonly #onServed: OnServed;

  constructor(context: HitContext, lookup: Lookup, clients: Clients, onServed: OnServed) {
    this.#context = context;
    this.#lookup = lookup;
    this.#clients = clients;
    this.#admission = new Admission(context, lookup);
    this.#prepared = new PreparedResponses(context.pop);
    this.#onServed = onServed;
  }

  /** The entry point of the fast path. */
  readonly find: FindHit = (head, socket) => {
    const sender = this.#clients.ofConnection(socket);
    if (sender.isFront && this.#context.deps.lender) return undefined;
    const requested = this.#admission.admitOnce(head, sender, 'encrypted' in socket);
    return requested && this.take(this.#clients.behind(sender, head.rawHeaders), requested);
  };

  /** Like `find`, for a request from Node's servers. */
  findFor(message: HttpRequest): PreparedResponse | undefined {
    const sender = this.#clients.senderOf(message);
    if (message.upgrade || hasBody(message) || (sender.isFront && this.#context.deps.lender))
      return undefined;
    const requested = this.#admission.tryAdmit(message, sender);
    return requested && this.take(this.#clients.behind(sender, message.rawHeaders), requested);
  }

  /**
   * Returns the stored response that matches the request, and reports it as served. If its head is invalid, drops the
   * replica, and the request continues as a miss.
   */
  take(client: Client, requested: ResolvedRequest): PreparedResponse | undefined {
    const { deps } = this.#context;
    const now = deps.demand.now();
    const startedAt = deps.clock.monotonic();
    const stored = this.#select(requested, now);
    const verdict =
      stored && requested.request.conditional ? this.#verdict(requested.request, stored) : 'proceed';
    if (!stored || stored.file || verdict === 'failed') return undefined;
    const { replica } = stored;
    const short = verdict === 'not-modified';
    const body = short ? undefined : (replica.body ?? deps.blobs.peek(replica.content));
    if (!short && (!body || body.length > PIECE_BYTES)) return undefined;
    let response: PreparedResponse;
    try {
      response = this.#prepared.of(stored, now, body);
    } catch (error) {
      void this.#context.lost(replica, error);
      return undefined;
    }
    stored.usedAt = now;
    deps.index.touch(replica);
    const bytes = body?.length ?? 0;
    this.#onServed(client, requested, now, startedAt, {
      status: response.status,
      bytes,
      hit: 'hit',
      size: replica.size,
      used: stored,
      isReusable: stored.isReusable,
    });
    return response;
  }

  #select({ request, resolved }: ResolvedRequest, now: number): StoredResponse | undefined {
    if (request.method !== 'GET' || request.range !== undefined || !request.directives.empty)
      return undefined;
    const own = this.#lookup.select(resolved, request.lines);
    if (own?.validity === 'valid' && own.stored.fresh(now)) return own.stored;
    return this.#lookup.selectEquivalent(resolved, request.lines, now)?.stored;
  }

  #verdict(request: EdgeRequest, stored: StoredResponse): Precondition {
    const { evaluated } = request;
    if (evaluated?.headers === stored.headers) return evaluated.verdict;
    const { conditions } = request;
    const verdict = evaluate(
      conditions,
      stored.replica.status,
      stored.headers,
      this.#context.deps.clock.now(),
    );
    // Memoize only comparisons of entity tags. The meaning of a two-digit year depends on the current time.
    if (conditions.ifNoneMatch !== undefined && conditions.ifUnmodifiedSince === undefined)
      request.evaluated = { headers: stored.headers, verdict };
    return verdict;
  }
}
