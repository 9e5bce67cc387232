import { coded } from '../../../protocol/errors.ts';
import { type ArrivingReplica, arrived, type FetchTicket } from '../../../protocol/replica.ts';
import { sliceOf } from '../../../protocol/slices.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Resolved } from '../cache/request.ts';
import { type Fetched, type StoredResponse, storedFields } from '../cache/stored-response.ts';
import type { Fields } from '../caching/fields.ts';
import { freshen } from '../caching/freshening.ts';
import { unkeyedNames, withImpliedVary } from '../caching/request-fields.ts';
import { storability } from '../caching/storability.ts';
import { surrogateKeysOf } from '../caching/surrogate-keys.ts';
import { revalidationFields } from '../caching/validators.ts';
import type { Auditor } from './auditor.ts';
import { type Fill, type FillRequest, type Outcome, withoutUnkeyed } from './fill.ts';
import { fetchRest } from './origin-ranges.ts';
import type { Slicer } from './slicer.ts';

/** Maximum number of retries after a purge during a fetch, so that continuous purges cannot stall clients. */
const REPEATS_MAX = 2;
/** Maximum time that a client waits for other PoPs before the fill falls back to the origin, real ms. */
const PEERS_TIMEOUT_MS = 10_000;
/** Origin statuses that count as errors for stale-if-error (RFC 5861 §4). */
export const FAILURES = new Set([500, 502, 503, 504]);

/** A replica, or an origin response with the request that was sent for it. */
type Obtained =
  | Extract<Outcome, { kind: 'stored' }>
  | { readonly kind: 'fetched'; readonly request: FillRequest; readonly fetched: Fetched };

/** Gets the response for a fill: from other PoPs if possible, otherwise from the origin. */
export class Upstream {
  readonly #context: EdgeContext;
  readonly #slicer: Slicer;
  readonly #auditor: Auditor;

  constructor(context: EdgeContext, slicer: Slicer, auditor: Auditor) {
    this.#context = context;
    this.#slicer = slicer;
    this.#auditor = auditor;
  }

  /** Records the purges that are applied now. */
  ticket({ key, key16, site }: Resolved): FetchTicket {
    return this.#context.deps.index.begin(key, key16, site.id);
  }

  /** Throws if the origin fails. */
  async obtain(fill: Fill, request: FillRequest): Promise<Obtained> {
    const { index } = this.#context.deps;
    const found = request.askPeers ? await this.#askPeers(fill, request) : undefined;
    if (found && index.isTrusted(found.replica)) {
      void found.stored.then((replica) => this.#auditor.sample(request, replica));
      if (this.#context.stored(found.replica).fresh(this.#context.deps.demand.now()))
        return { ...found, kind: 'stored', how: 'peer' };
      // A stale replica must be stored before it can be revalidated.
      const stored = await found.stored;
      if (stored) return { ...arrived(stored), kind: 'stored', how: 'peer' };
    }
    if (request.askPeers) fill.ticket = this.ticket(request.resolved);
    const suspect = [request.stored, found].find(
      (one) => one && (request.isAudit || !index.isTrusted(one.replica)),
    );
    if (!suspect) return this.#askOrigin(fill, request, request.stored);
    const plain = withoutUnkeyed(request, suspect.replica.headers);
    const head = () => this.#send(plain, [], fill, 'HEAD');
    const proven = await this.#auditor.verify(fill, plain, suspect.replica, head);
    return proven
      ? { ...arrived(proven), kind: 'stored', how: 'verified' }
      : this.#askOrigin(fill, request, undefined);
  }

  /** Fetches a resource, or revalidates `held`. */
  async #askOrigin(fill: Fill, original: FillRequest, held: StoredResponse | undefined): Promise<Obtained> {
    const { index } = this.#context.deps;
    let request = original;
    let stored = held;
    // Unkeyed headers must not change a stored response through a 304.
    if (stored && unkeyedNames(request.unknownHeaders, stored.headers).length > 0) {
      if (stored.lifetimeMs > 0) request = withoutUnkeyed(request, stored.headers);
      else stored = undefined;
    }
    for (let repeated = 0; ; ) {
      const fetched = await this.#fetch(request, stored, fill);
      const { response, ticket, requestedAt, receivedAt } = fetched;
      if (response.status === 304 && stored) {
        response.body.destroy();
        const headers = freshen(stored.headers, storedFields(response, []), response.receivedAt);
        const replica =
          fill.invalidated || !headers
            ? undefined
            : await index.refresh(ticket, stored.replica, headers, requestedAt, receivedAt);
        if (replica) return { ...arrived(replica), kind: 'stored', how: 'revalidated' };
        // The resource was invalidated during revalidation, or the 304 cannot be used. Fetch it unconditionally.
      } else if (repeated < REPEATS_MAX && index.purgedSince(ticket, surrogateKeysOf(response.headers))) {
        // The response was requested before a purge. No client has received any of it, so it can be fetched again.
        response.body.destroy();
        repeated++;
      } else if (this.#isTainted(request, fetched)) {
        response.body.destroy();
        this.#context.deps.metrics.count('edge_refetched_total');
        request = withoutUnkeyed(request, response.headers);
      } else return { kind: 'fetched', request, fetched };
      stored = undefined;
      fill.ticket = this.ticket(request.resolved);
    }
  }

  /** Whether a response could be reused, except that a header outside its key may have changed it. */
  #isTainted(request: FillRequest, { response }: Fetched): boolean {
    if (unkeyedNames(request.unknownHeaders, response.headers).length === 0) return false;
    const { heuristic } = this.#context.options;
    const whole = this.#slicer.fileOf(request, response) ? { ...response, status: 200 } : response;
    const verdict = storability({ ...request, unknownHeaders: [] }, whole, heuristic, response.receivedAt);
    return verdict.store && verdict.lifetime > 0;
  }

  #fetch(request: FillRequest, stored: StoredResponse | undefined, fill: Fill): Promise<Fetched> {
    const slice = sliceOf(request.resolved.key);
    const conditions = stored && !slice ? revalidationFields(stored.headers) : [];
    const send = (fields: Fields) => this.#send(request, [...conditions, ...fields], fill);
    if (slice) return this.#slicer.fetchSlice(slice, fill, send);
    if (request.ownRange) return this.#slicer.fetchOwnRange(request, request.ownRange, send);
    if (request.extent === 'head') return this.#slicer.fetchHead(request, send);
    const { partials, deps } = this.#context;
    // The fields of a shared response must not make a personal one look cacheable.
    const known =
      stored || request.uncollapsed ? undefined : partials.select(request.resolved, request.lines);
    return known ? fetchRest(known, send, deps.clock.now()) : send([]);
  }

  async #send(
    { resolved, requester, headers, interim, stored, staleIfError, source }: FillRequest,
    fields: Fields,
    { ticket, waiters }: Fill,
    method: 'GET' | 'HEAD' = 'GET',
  ): Promise<Fetched> {
    const { demand, origin, clock, fetchTimes } = this.#context.deps;
    const { site, path, host } = resolved;
    const requestedAt = demand.now();
    const startedAt = clock.monotonic();
    const response = await origin.fetch({
      site,
      method,
      path,
      host,
      headers: [...headers, ...fields],
      network: requester.network,
      isDispensable: staleIfError || source !== 'client',
      signal: waiters.signal,
      queued: (claim) => waiters.queued(claim),
      ...(interim && { interim }),
    });
    if (!FAILURES.has(response.status)) fetchTimes.firstByte(site.id, clock.monotonic() - startedAt);
    const keyed = { ...response, headers: withImpliedVary(response.headers, headers, stored?.headers) };
    return { ticket, response: keyed, requestedAt, receivedAt: demand.now() };
  }

  async #askPeers(
    fill: Fill,
    {
      resolved,
      requester,
      source,
      younger,
      extent,
      ownRange,
      isBulk = false,
      peersTimeoutMs = PEERS_TIMEOUT_MS,
    }: FillRequest,
  ): Promise<ArrivingReplica | undefined> {
    const { fill: peers, metrics, clock } = this.#context.deps;
    const { pace, awaited } = fill;
    const controller = new AbortController();
    const { signal } = fill.waiters;
    signal.addEventListener('abort', () => controller.abort(signal.reason));
    let isOver = false;
    let cancelTimeout: (() => void) | undefined;
    void awaited.then(() => {
      if (!isOver) cancelTimeout = clock.after(peersTimeoutMs, () => controller.abort());
    });
    try {
      return await peers.fill(resolved, {
        source,
        awaited,
        signal: controller.signal,
        isBulk,
        isForRange: extent === 'head',
        // The home PoP would send another range than the client's.
        holdersOnly: ownRange !== undefined || resolved.key.length > this.#context.limits.key.max,
        ...(requester.hasQuotas && {
          network: requester.network,
          charge: (bytes) => fill.waiters.received(bytes),
        }),
        ...younger,
        ...(pace && { pace }),
      });
    } catch (error) {
      if (!signal.aborted) metrics.count('edge_peer_failures_total', { code: coded(error).code });
      return undefined;
    } finally {
      isOver = true;
      cancelTimeout?.();
    }
  }
}
