import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { coded, PresageError } from '../../../protocol/errors.ts';
import type { Key16 } from '../../../protocol/ids.ts';
import { exceeds } from '../../../protocol/ports/metrics.ts';
import { type ArrivingReplica, arrived, type FetchTicket, type Replica } from '../../../protocol/replica.ts';
import { sliceOf } from '../../../protocol/slices.ts';
import { areStorable, TAGS_LENGTH_MAX, tagsFit } from '../../../protocol/wire/http-metadata.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Resolved } from '../cache/request.ts';
import { type Fetched, type StoredResponse, storedFields } from '../cache/stored-response.ts';
import type { Fields } from '../caching/fields.ts';
import { freshen } from '../caching/freshening.ts';
import { ageValue } from '../caching/freshness.ts';
import { unkeyedNames } from '../caching/request-fields.ts';
import { storability } from '../caching/storability.ts';
import { surrogateKeysOf } from '../caching/surrogate-keys.ts';
import { revalidationFields } from '../caching/validators.ts';
import { variantOf, varyNames } from '../caching/vary.ts';
import { bodiless } from '../connections/messages.ts';
import { Auditor } from './auditor.ts';
import { Backlog } from './backlog.ts';
import { ContentWriter } from './content-writer.ts';
import {
  Fill,
  type FillRequest,
  type Outcome,
  type Streaming,
  type Uncacheable,
  withoutUnkeyed,
} from './fill.ts';
import { headFields, Slicer } from './slicer.ts';
import { StreamingBody } from './streaming-body.ts';
import { Waiters } from './waiters.ts';

/** Maximum number of resources whose Vary names or hit-for-miss state are remembered. */
const REMEMBERED_MAX = 16_384;
/** How long requests for an uncacheable resource skip request collapsing, real ms (hit-for-miss in Varnish). */
const HIT_FOR_MISS_MS = 60_000;
/** Maximum number of retries after a purge during a fetch, so that continuous purges cannot stall clients. */
const REPEATS_MAX = 2;
/** Maximum time that a client waits for other PoPs before the fill falls back to the origin, real ms. */
const PEERS_TIMEOUT_MS = 10_000;
/** Origin statuses that count as errors for stale-if-error (RFC 5861 §4). */
const FAILURES = new Set([500, 502, 503, 504]);
/** Fields without which a head cannot name its slices. */
const VERSION_FIELDS = new Set(['etag', 'last-modified', 'content-encoding', 'vary']);

/** The fills in progress. Collapses requests for the same resource and variant. */
export class Fills {
  readonly slicer: Slicer;
  readonly #context: EdgeContext;
  readonly #auditor: Auditor;
  readonly #running = new Map<string, Fill>();
  readonly #backlog: Backlog;
  readonly #all = new Set<Fill>();
  /** Resources whose last response could not be stored, until this monotonic time, ms. */
  readonly #hitForMiss = new BoundedMap<Key16, number>(REMEMBERED_MAX);
  readonly #uncacheable = new BoundedMap<Key16, Uncacheable>(REMEMBERED_MAX);
  readonly #varyNames = new BoundedMap<Key16, readonly string[]>(REMEMBERED_MAX);

  constructor(context: EdgeContext) {
    this.#context = context;
    this.slicer = new Slicer(context);
    this.#auditor = new Auditor(context, (request) => this.complete(request));
    this.#backlog = new Backlog(context.options.backlogBytes, context.deps);
  }

  /** Whether the last storable response for this resource had a Vary header. */
  varies(key16: Key16): boolean {
    return (this.#varyNames.get(key16)?.length ?? 0) > 0;
  }

  /** Returns why the last response for this resource could not be stored, if so. */
  whyUncacheable(key16: Key16): Uncacheable | undefined {
    return this.#uncacheable.get(key16);
  }

  /** Whether requests for this resource skip collapsing, because a recent response could not be shared. */
  hitForMiss(key16: Key16): boolean {
    return (this.#hitForMiss.get(key16) ?? 0) > this.#context.deps.clock.monotonic();
  }

  /** Whether a request would probably join a fill instead of starting one. */
  isRunning(request: FillRequest): boolean {
    return !request.uncollapsed && this.#running.has(this.#nameOf(request));
  }

  #nameOf({ resolved: { key16 }, lines, stored }: FillRequest): string {
    const names = this.#varyNames.get(key16);
    return nameOf(key16, stored && !names ? stored.replica.variant : variantOf(names ?? [], lines));
  }

  /** Joins a matching fill in progress, or starts one. The request that starts a fill is its leader. */
  join(request: FillRequest): { readonly fill: Fill; readonly leader: boolean } {
    const name = this.#nameOf(request);
    const running = request.uncollapsed ? undefined : this.#running.get(name);
    if (running) {
      // A request that arrives after a purge must not share a response that was requested before it.
      if (
        !running.waiters.signal.aborted &&
        !this.#context.deps.index.purgedSince(running.ticket, running.tags)
      ) {
        running.waiters.add(request.requester);
        if (!request.pace) running.hurry();
        return { fill: running, leader: false };
      }
      this.withdraw(running);
    }
    const ticket = request.ticket ?? this.#ticket(request.resolved);
    const fill = this.#begin(request, ticket, (begun) => this.#run(begun, request));
    if (!request.pace) fill.hurry();
    if (!request.uncollapsed) this.#publish(fill, name);
    return { fill, leader: true };
  }

  /** Runs or joins a fill without a client. Returns `undefined` if nothing was stored. Throws if the origin fails. */
  async complete(request: FillRequest): Promise<Replica | undefined> {
    const { fill, leader } = this.join(request);
    const outcome = await fill.outcome;
    if (outcome.kind === 'failed') throw outcome.error;
    if (outcome.kind === 'uncacheable' && leader) outcome.response.body.destroy();
    return fill.done;
  }

  /** Stores a response that was fetched outside a fill, unless the resource is invalidated in the meantime. */
  storeFetched(request: FillRequest, fetched: Fetched): void {
    this.#begin(request, fetched.ticket, async (fill) => {
      const outcome = this.#evaluate(fill, request, fetched);
      if (outcome.kind !== 'streaming') fetched.response.body.destroy();
      return outcome;
    });
  }

  /** Marks the fills of a changed resource as outdated. They still serve their waiting clients, but store nothing. */
  invalidate(key16: Key16): void {
    for (const fill of this.#all) {
      if (fill.key16 !== key16) continue;
      fill.invalidated = true;
      this.withdraw(fill);
    }
  }

  /** Returns a fill of this resource whose complete response is being written to disk, if any. */
  ending(key16: Key16): Fill | undefined {
    for (const fill of this.#all) if (fill.ending && fill.key16 === key16) return fill;
    return undefined;
  }

  /** Waits until all complete responses are written to disk, so that they survive a restart. */
  async stored(): Promise<void> {
    await Promise.allSettled([...this.#all].filter(({ ending }) => ending).map(({ done }) => done));
  }

  #publish(fill: Fill, name: string): void {
    fill.names.add(name);
    this.#running.set(name, fill);
  }

  /** Prevents further requests from joining a fill. */
  withdraw(fill: Fill): void {
    for (const name of fill.names) if (this.#running.get(name) === fill) this.#running.delete(name);
    fill.names.clear();
  }

  #begin(
    { resolved, requester, pace }: FillRequest,
    ticket: FetchTicket,
    run: (fill: Fill) => Promise<Outcome>,
  ): Fill {
    const fill = new Fill(
      resolved.key16,
      ticket,
      new Waiters(this.#context.deps.clock, requester),
      run,
      pace,
    );
    this.#all.add(fill);
    void fill.done.then(() => {
      fill.waiters.retain();
      this.#all.delete(fill);
      this.withdraw(fill);
    });
    return fill;
  }

  #ticket({ key, key16, site }: Resolved): FetchTicket {
    return this.#context.deps.index.begin(key, key16, site.id);
  }

  async #run(fill: Fill, request: FillRequest): Promise<Outcome> {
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
    if (request.askPeers) fill.ticket = this.#ticket(request.resolved);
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
  async #askOrigin(fill: Fill, original: FillRequest, held: StoredResponse | undefined): Promise<Outcome> {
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
      } else return this.#evaluate(fill, request, fetched);
      stored = undefined;
      fill.ticket = this.#ticket(request.resolved);
    }
  }

  /** Whether a response could be reused, except that a header outside its key may have changed it. */
  #isTainted(request: FillRequest, { response }: Fetched): boolean {
    if (unkeyedNames(request.unknownHeaders, response.headers).length === 0) return false;
    const { heuristic } = this.#context.options;
    const whole = this.slicer.fileOf(request, response) ? { ...response, status: 200 } : response;
    const verdict = storability({ ...request, unknownHeaders: [] }, whole, heuristic, response.receivedAt);
    return verdict.store && verdict.lifetime > 0;
  }

  #fetch(request: FillRequest, stored: StoredResponse | undefined, fill: Fill): Promise<Fetched> {
    const slice = sliceOf(request.resolved.key);
    const conditions = stored && !slice ? revalidationFields(stored.headers) : [];
    const send = (fields: Fields) => this.#send(request, [...conditions, ...fields], fill);
    if (slice) return this.slicer.fetchSlice(slice, fill, send);
    return request.extent === 'head' ? this.slicer.fetchHead(request, send) : send([]);
  }

  async #send(
    { resolved, requester, headers, interim }: FillRequest,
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
      signal: waiters.signal,
      queued: (claim) => waiters.queued(claim),
      ...(interim && { interim }),
    });
    if (!FAILURES.has(response.status)) fetchTimes.firstByte(site.id, clock.monotonic() - startedAt);
    return { ticket, response, requestedAt, receivedAt: demand.now() };
  }

  #skipCollapsing(key16: Key16): void {
    this.#hitForMiss.set(key16, this.#context.deps.clock.monotonic() + HIT_FOR_MISS_MS);
  }

  #evaluate(fill: Fill, request: FillRequest, fetched: Fetched): Outcome {
    const { options, limits } = this.#context;
    const { response } = fetched;
    const file = this.slicer.fileOf(request, response);
    const { status, length = 0 } = file ? { status: 200 } : response;
    const { key16 } = request.resolved;
    if (request.staleIfError && FAILURES.has(status)) {
      response.body.destroy();
      const error = new PresageError('ORIGIN_UNREACHABLE', `the origin responded with status ${status}`, {
        status,
      });
      return { kind: 'failed', error };
    }
    const uncacheable = (why: Uncacheable): Outcome => {
      this.#uncacheable.set(key16, why);
      return { ...fetched, kind: 'uncacheable', why };
    };
    this.#uncacheable.delete(key16);
    if (status !== (request.requiredStatus ?? status))
      return uncacheable(status === 206 ? 'partial' : 'status');
    if (request.maxBytes && (response.length ?? Number.POSITIVE_INFINITY) > request.maxBytes)
      return uncacheable('partial');
    const verdict = storability(request, { ...response, status }, options.heuristic, response.receivedAt);
    const framed = response.framed || bodiless(status);
    if (!verdict.store || !framed || length > options.maxObjectBytes) {
      const why = !verdict.store ? verdict.why : framed ? 'size' : 'framing';
      // A client must not be able to disable collapsing for other clients with its own request headers.
      const clientMade = why === 'authorization' || why === 'unkeyed' || request.directives.has('no-store');
      if (status < 500 && !clientMade) this.#skipCollapsing(key16);
      return uncacheable(why);
    }
    const fields = storedFields(response, verdict.omit);
    const headers = file ? headFields(fields, file.size) : fields;
    if (file && verdict.omit.some((name) => VERSION_FIELDS.has(name))) return uncacheable('private');
    if (!areStorable(headers) || exceeds(limits.key, request.resolved.key.length)) return uncacheable('size');
    fill.tags = surrogateKeysOf(headers);
    if (!tagsFit(fill.tags)) {
      const reason = `its surrogate keys have more than ${TAGS_LENGTH_MAX} characters`;
      this.#notStored(request.resolved, new PresageError('ORIGIN_PROTOCOL', reason));
      this.#skipCollapsing(key16);
      return uncacheable('size');
    }
    const names = varyNames(headers);
    if (names === '*') return uncacheable('vary');
    if (names.length > 0 || this.#varyNames.has(key16)) this.#varyNames.set(key16, names);
    const variant = variantOf(names, request.lines);
    if (exceeds(limits.variant, variant.length)) return uncacheable('vary');
    if (!this.#backlog.accepts()) return uncacheable('overload');
    this.#context.deps.audits?.observeLifetime(request.resolved.site.id, verdict.lifetime * 1000);
    if (verdict.lifetime === 0 && !sliceOf(request.resolved.key)) {
      // Each request needs its own revalidation, so collapsing would only delay it.
      this.#skipCollapsing(key16);
      this.withdraw(fill);
    } else {
      this.#hitForMiss.delete(key16);
      if (fill.names.size > 0) this.#publish(fill, nameOf(key16, variant));
    }
    return this.#stream(fill, request, file ? this.slicer.cutHead(file, fetched, fill) : fetched, {
      file,
      headers,
      names,
      variant,
      lifetimeMs: verdict.lifetime * 1000,
    });
  }

  #stream(
    fill: Fill,
    request: FillRequest,
    fetched: Fetched,
    metadata: Pick<Streaming, 'file' | 'headers' | 'names' | 'variant' | 'lifetimeMs'>,
  ): Streaming {
    const { status, headers, length } = fetched.response;
    const body = new StreamingBody(this.#context.deps.blobs);
    fill.headReceived = true;
    fill.waiters.streaming(body, length);
    return {
      ...metadata,
      kind: 'streaming',
      bornAt: fetched.receivedAt - ageValue(metadata.headers) * 1000,
      // A response cannot be served stale before it is stored.
      limits: { whileRevalidate: 0, ifError: undefined, forbidden: true },
      status,
      received: headers,
      length,
      body,
      stored: this.#pump(fill, request, fetched, metadata, body).catch(() => undefined),
    };
  }

  /** Streams the body from the origin to both the clients and the store. */
  async #pump(
    fill: Fill,
    { resolved, source, beforeStore }: FillRequest,
    { response, ticket, requestedAt, receivedAt }: Fetched,
    { headers, variant }: Pick<Streaming, 'headers' | 'variant'>,
    body: StreamingBody,
  ): Promise<Replica | undefined> {
    const { blobs, index, clock, fetchTimes } = this.#context.deps;
    const startedAt = clock.monotonic();
    let writer: ContentWriter | undefined = new ContentWriter(blobs, { encrypted: resolved.site.private });
    const stopStoring = async (error: unknown): Promise<void> => {
      this.#notStored(resolved, error);
      await writer?.abort().catch(() => undefined);
      writer = undefined;
      this.withdraw(fill);
      body.stored(undefined);
    };
    try {
      for await (const chunk of response.body as AsyncIterable<Buffer>) {
        if (fill.pace) await fill.pace(chunk.length);
        await fill.waiters.received(chunk.length);
        body.push(chunk);
        // With a known length, clients are served before the last write has returned.
        if (body.length === response.length) this.#backlog.add(body.length, fill.done);
        if (writer) await writer.write(chunk).catch(stopStoring);
        if (!writer && !(await body.room()))
          throw new PresageError('CANCELLED', 'no client is reading the body');
      }
    } catch (error) {
      await writer?.abort().catch(() => undefined);
      body.fail(coded(error, 'ORIGIN_UNREACHABLE'));
      return undefined;
    }
    body.end(response.trailers());
    fill.waiters.retain();
    if (!response.length) this.#backlog.add(body.length, fill.done);
    if (!writer) return undefined;
    if (!fill.pace) fetchTimes.transfer(resolved.site.id, body.length, clock.monotonic() - startedAt);
    if (beforeStore && body.inMemory) await beforeStore({ headers, read: () => body.read() });
    if (fill.invalidated && body.inMemory) {
      await stopStoring(new PresageError('CONTENT_FENCED'));
      return undefined;
    }
    fill.ending = true;
    try {
      const content = await writer.finish();
      body.stored(content.content);
      const { status } = response;
      const stored = await index.store(ticket, {
        ...{ ...content, variant, status, headers, requestedAt, receivedAt, source },
        tags: surrogateKeysOf(headers),
      });
      // Index its No-Vary-Search rule now, so that equivalent URLs hit immediately.
      if (stored) this.#context.stored(stored, resolved.site.private);
      await this.#limitVariants(resolved.key16);
      // The invalidated response was stored only for readers that had fallen behind the memory window.
      if (fill.invalidated && stored) await index.drop(stored.key16, stored.variant);
      return fill.invalidated ? undefined : stored;
    } catch (error) {
      await stopStoring(error);
      return undefined;
    }
  }

  async #limitVariants(key16: Key16): Promise<void> {
    const { index } = this.#context.deps;
    const held = await index.load(key16);
    const { variants } = this.#context.limits;
    if (!exceeds(variants, held.length)) return;
    const usedAt = (replica: Replica): number =>
      Math.max(this.#context.stored(replica).usedAt, replica.receivedAt);
    const least = [...held].sort((a, b) => usedAt(b) - usedAt(a)).slice(variants.max);
    for (const { variant } of least) await index.drop(key16, variant);
  }

  async #askPeers(
    fill: Fill,
    {
      resolved,
      requester,
      source,
      younger,
      extent,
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
        holdersOnly: resolved.key.length > this.#context.limits.key.max,
        ...(requester.hasQuotas && { network: requester.network }),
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

  #notStored({ key16 }: Resolved, error: unknown): void {
    const failure = coded(error, 'STORE_IO');
    this.#context.deps.metrics.count('edge_not_stored_total', { code: failure.code });
    this.#context.deps.log.warn('response could not be stored', {
      key16,
      code: failure.code,
      reason: failure.message,
    });
  }
}

const nameOf = (key16: Key16, variant: string): string => `${key16}\n${variant}`;
