import { BriefMap } from '../../../protocol/core/brief-map.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { isDistress, isFailure } from '../../../protocol/core/origin-statuses.ts';
import { exceeds } from '../../../protocol/core/ports/metrics.ts';
import { type FetchTicket, isParticular, type Replica } from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { areStorable, TAGS_LENGTH_MAX, tagsFit } from '../../../protocol/core/wire/http-metadata.ts';
import type { Discarded } from '../../../protocol/replication/parent-messages.ts';
import type { Exchange } from '../admission/exchange.ts';
import { ABANDONED } from '../admission/quotas.ts';
import type { EdgeContext } from '../cache/context.ts';
import { heldAfterFailure } from '../cache/lookup.ts';
import {
  type Fetched,
  isReusable,
  lifetimeRuleOf,
  type StoredResponse,
  storedFields,
} from '../cache/stored-response.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { bodiless } from '../messages/messages.ts';
import { bornAtOf, whyNotStored } from '../semantics/cache-policy.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { keyedNames, unknownPartOf, variantFor } from '../semantics/variants.ts';
import { variantOf } from '../semantics/vary.ts';
import { Auditor } from './auditor.ts';
import { turnOf } from './background-turn.ts';
import { Cacheability } from './cacheability.ts';
import { CommonVariants } from './common-variants.ts';
import { endOf } from './endless.ts';
import { Fill, type FillOutcome, type FillRequest, type Uncacheable, type Unfilled } from './fill.ts';
import { fillFor, isOwnRequest, reportResponse, requiredStatusOf } from './fill-request.ts';
import { FillWriter } from './fill-writer.ts';
import { LockTimeout } from './lock-timeout.ts';
import { Manifests } from './manifests.ts';
import { Pauses } from './pauses.ts';
import { PURPOSES } from './purposes.ts';
import { RemovedFiles } from './removed-files.ts';
import { clientRequest, detached } from './requests.ts';
import { headFields, Slicer } from './slices/slicer.ts';
import { Stripping } from './stripping.ts';
import { type Obtained, Upstream } from './upstream.ts';
import { UrlRecords } from './url-records.ts';
import { Waiters } from './waiters.ts';
import { dropIfWithdrawn } from './withdrawals.ts';

// Request collapsing. A fill is one fetch into the cache, from a peer or the origin. Without collapsing, each client
// that requests a cold URL would cause its own.
//
// A hundred clients request /app.js at once. The first starts a fill and is its leader. The others find that fill by
// its name: the resource, the variant and any unknown headers. If the response may be stored, they all read it while it
// arrives. Otherwise only the leader gets it, and the others try again (`misses.ts`).
//
// - Vary is unknown until the first response, so a collapsed request may wait for the wrong variant. `outcomes.ts`
//   checks the response against each request.
// - A request that arrives after a purge or a change of rules never shares a response that was requested before it.
// - A request with Authorization or `no-store` is not collapsed, and cannot turn collapsing off for other clients.
// - A fill belongs to all that wait for it, and continues if its leader leaves (`waiters.ts`).

/** Number of groups of resources whose last change is remembered. */
const CHANGE_GROUPS = 4_096;
/** Fields without which a head cannot name its slices. */
const VERSION_FIELDS = new Set(['etag', 'last-modified', 'content-encoding', 'vary']);

/** The fills in progress. Collapses requests for the same resource and variant. */
export class Fills {
  readonly records = new UrlRecords();
  readonly slicer: Slicer;
  readonly cacheability: Cacheability;
  readonly manifests: Manifests;
  readonly pauses: Pauses;
  readonly stripping: Stripping;
  readonly removed: RemovedFiles;
  readonly #commonVariants: CommonVariants;
  readonly #context: EdgeContext;
  readonly #upstream: Upstream;
  readonly #writer: FillWriter;
  readonly #running = new BriefMap<string, Fill>();
  readonly #all = new BriefMap<Key16, readonly Fill[]>();
  /** The number of changes by unsafe requests, and its value at the last one of each group of resources. */
  #changes = 0;
  readonly #changedAt = new Float64Array(CHANGE_GROUPS);

  constructor(context: EdgeContext) {
    this.#context = context;
    this.slicer = new Slicer(context);
    this.cacheability = new Cacheability(context.deps.clock, this.records);
    this.stripping = new Stripping(context, this.cacheability, (request) => this.complete(request));
    this.#commonVariants = new CommonVariants(context, (request) => this.complete(request));
    this.removed = new RemovedFiles(context, (request) => this.complete(request));
    const auditor = new Auditor(context, (request) => this.complete(request));
    this.manifests = new Manifests(context, this);
    this.pauses = new Pauses(context.deps.clock, this.records);
    this.#upstream = new Upstream(context, this, auditor);
    this.#writer = new FillWriter(context, this.cacheability, (fill) => this.withdraw(fill));
  }

  /** Returns the names in Vary of the last storable response for a resource. */
  varyNamesOf(key16: Key16): readonly string[] {
    return this.records.get(key16).varyNames ?? [];
  }

  /** Whether a request would probably join a fill instead of starting one. */
  isRunning(request: FillRequest): boolean {
    return !request.uncollapsed && this.#running.get(this.#nameOf(request)) !== undefined;
  }

  #noteVary(key16: Key16, names: readonly string[]): void {
    if (names.length > 0 || this.records.get(key16).varyNames) this.records.edit(key16).varyNames = names;
  }

  #nameOf({ resolved: { key16 }, lines, stored }: FillRequest): string {
    const names = this.records.get(key16).varyNames;
    return key16 + variantOf(names ?? stored?.names ?? [], lines) + unknownPartOf(lines);
  }

  /** Joins a matching fill in progress, or starts one. The request that starts a fill is its leader. */
  join(request: FillRequest): { readonly fill: Fill; readonly leader: boolean } {
    const name = this.#nameOf(request);
    const mayJoin = !request.uncollapsed && PURPOSES[request.purpose].collapsing === 'join';
    const running = mayJoin ? this.#running.get(name) : undefined;
    if (running) {
      // A request that arrives after a purge or a change of rules must not share a response that was requested before it.
      if (
        !running.waiters.signal.aborted &&
        !(request.isForChild && running.route) &&
        running.ticket.configHash === request.resolved.effectiveRules.configHash &&
        !this.#context.deps.index.purgedSince(running.ticket, running.tags)
      ) {
        running.waiters.add(request.requester);
        if (!request.replication) running.hurry();
        if (!turnOf(request)) running.waiters.unawaited.abort(ABANDONED);
        return { fill: running, leader: false };
      }
      this.withdraw(running);
    }
    const ticket = this.#upstream.ticket(request.resolved);
    const fill = this.#begin(request, ticket, (begun) => this.#run(begun, request));
    fill.route = this.#upstream.routeOf(request);
    if (!request.replication) fill.hurry();
    if (!request.uncollapsed) this.#publish(fill, name);
    return { fill, leader: true };
  }

  /**
   * Sends a request that `isSolitary`. Its response will hardly be stored, so a fill begins only if the head allows that.
   * Never rejects.
   */
  fetchAlone(request: FillRequest): Promise<Fill | Unfilled> {
    const { resolved, requester } = request;
    const changes = this.#changes;
    const startedAt = this.#context.deps.clock.monotonic();
    const cancellation = new Cancellation();
    const cancel = () => cancellation.abort(ABANDONED);
    requester.signal?.addEventListener('abort', cancel);
    const received = (fetched: Fetched): Fill | Unfilled => {
      const { ticket, response, requestedAt, receivedAt } = fetched;
      requester.signal?.removeEventListener('abort', cancel);
      const why = whyNotStored(request, this.#context.cachePolicyOf(resolved, response, response.receivedAt));
      if (why) {
        const withheld = this.stripping.observe(request, response);
        if (withheld) this.cacheability.explain(resolved.key16, why);
        else if (!isUpToDate(response)) this.#notStorable(request, response.status, why);
        return { kind: 'uncacheable', why, ticket, response: withheld ?? response, requestedAt, receivedAt };
      }
      const fill = this.#begin(request, ticket, async (begun) =>
        this.#conclude(begun, request, await this.#upstream.adopt(begun, request, fetched)),
      );
      fill.invalidated = (this.#changedAt[groupOf(resolved.key16)] ?? 0) > changes;
      fill.lockTimeout.start(startedAt);
      fill.hurry();
      if (fill.waiters.signal.aborted) cancel();
      else fill.waiters.signal.addEventListener('abort', cancel);
      return fill;
    };
    return this.#upstream
      .send(request, cancellation)
      .then(received, (error): Unfilled => ({ kind: 'failed', error: coded(error) }));
  }

  /** Runs or joins a fill without a client. Returns `undefined` if nothing was stored. Throws if the origin fails. */
  async complete(request: FillRequest): Promise<Replica | undefined> {
    const { fill, leader } = this.join(request);
    const outcome = await fill.outcome;
    if (outcome.kind === 'failed') throw outcome.error;
    if (outcome.kind === 'uncacheable' && leader) outcome.response.body.destroy();
    // Warming must back off and try again, whoever has sent the request that has failed.
    else if (outcome.kind === 'uncacheable')
      reportResponse(request, outcome.response, fill.lockTimeout.elapsedMs);
    if (outcome.kind === 'streaming') outcome.body.hurry();
    return fill.done;
  }

  /** Stores the response to a POST, unless the resource is invalidated in the meantime. */
  storePosted(exchange: Exchange, fetched: Fetched): void {
    const request = fillFor('posted', detached(clientRequest(this.#context, exchange)));
    this.#begin(request, fetched.ticket, async (fill) => {
      const outcome = this.#evaluate(fill, request, fetched);
      if (outcome.kind !== 'streaming') fetched.response.body.destroy();
      return outcome;
    });
  }

  /** Marks the fills of a changed resource as outdated. They still serve their waiting clients, but store nothing. */
  invalidate(key16: Key16): void {
    this.#context.partials.invalidate(key16);
    this.#changedAt[groupOf(key16)] = ++this.#changes;
    for (const fill of this.#of(key16)) {
      fill.invalidated = true;
      this.withdraw(fill);
    }
  }

  /** Returns a fill of this resource whose complete response is being written to disk, if any. */
  ending(key16: Key16): Fill | undefined {
    return this.#of(key16).find(({ ending }) => ending);
  }

  /** Waits until all complete responses are written to disk, so that they survive a restart. */
  async written(): Promise<void> {
    const all = this.#all.values().flat();
    await Promise.allSettled(all.filter(({ ending }) => ending).map(({ done }) => done));
  }

  #of(key16: Key16): readonly Fill[] {
    return this.#all.get(key16) ?? [];
  }

  #publish(fill: Fill, name: string): void {
    fill.names = [...fill.names, name];
    this.#running.set(name, fill);
  }

  /** Prevents further requests from joining a fill. */
  withdraw(fill: Fill): void {
    for (const name of fill.names) if (this.#running.get(name) === fill) this.#running.delete(name);
    fill.names = [];
  }

  #begin(request: FillRequest, ticket: FetchTicket, run: (fill: Fill) => Promise<FillOutcome>): Fill {
    const { resolved, requester, replication } = request;
    const { deps, options } = this.#context;
    const fill = new Fill(
      resolved.key16,
      ticket,
      new Waiters(deps.clock, requester),
      new LockTimeout(deps.clock, options.collapseTimeoutMs, () => this.#expectedMs(request)),
      run,
      replication?.pace,
    );
    fill.isOwnRequest = isOwnRequest(request);
    this.#all.set(fill.key16, [...this.#of(fill.key16), fill]);
    void fill.done.then(() => {
      fill.waiters.retain();
      fill.lockTimeout.end();
      const others = this.#of(fill.key16).filter((other) => other !== fill);
      if (others.length > 0) this.#all.set(fill.key16, others);
      else this.#all.delete(fill.key16);
      this.withdraw(fill);
    });
    return fill;
  }

  /** See `Cacheability.expectedMs`. Presage sends background requests only for responses that it expects to share. */
  #expectedMs({ resolved, stored, isBackground, stripped }: FillRequest): number {
    const isFixed = sliceOf(resolved.key) || namedHashOf(resolved.key);
    const isShareable = isBackground || stripped?.expected || (stored?.lifetimeMs ?? 0) > 0 || isFixed;
    return isShareable ? Number.POSITIVE_INFINITY : this.cacheability.expectedMs(resolved);
  }

  async #run(fill: Fill, request: FillRequest): Promise<FillOutcome> {
    try {
      const obtained = await this.#upstream.obtain(fill, request);
      const { sent = request } = obtained;
      return await this.#validate(fill, sent, await this.removed.inPlaceOf(obtained, fill, sent));
    } catch (error) {
      const byParent = coded(error).data.discarded as Discarded | undefined;
      if (!byParent) throw error;
      return this.#discard(fill, this.stripping.discarded(request, byParent));
    }
  }

  #discard(fill: Fill, why: Discarded): FillOutcome {
    this.withdraw(fill);
    this.cacheability.explain(fill.key16, 'cookie');
    return { kind: 'discarded', why };
  }

  async #validate(fill: Fill, request: FillRequest, obtained: Obtained): Promise<FillOutcome> {
    const { stripped } = request;
    if (!stripped || obtained.kind === 'stored') return this.#conclude(fill, request, obtained);
    const { response } = obtained.fetched;
    if (this.#servesStale(request, response.status)) return this.#conclude(fill, request, obtained);
    const validated = await this.stripping.validate(request, stripped, response);
    if (typeof validated !== 'string')
      return this.#conclude(fill, request, {
        ...obtained,
        fetched: { ...obtained.fetched, response: validated },
      });
    if (validated === 'refused') dropIfWithdrawn(this.#context, request, response.status);
    return this.#discard(fill, validated);
  }

  /** Returns the stored response for a client whose fill has got an error. */
  #heldAfter(
    { resolved, lines, stored, isBackground }: FillRequest,
    status: number,
  ): StoredResponse | undefined {
    const isAwaited = !sliceOf(resolved.key) && !isBackground;
    return isFailure(status) && isAwaited
      ? heldAfterFailure(this.#context, resolved, lines, stored)
      : undefined;
  }

  #servesStale(request: FillRequest, status: number): boolean {
    if (!isFailure(status)) return false;
    return (
      request.staleIfError ||
      this.#context.stalePolicy.allows(this.#heldAfter(request, status), request.lines)
    );
  }

  #conclude(fill: Fill, request: FillRequest, obtained: Obtained): FillOutcome {
    if (obtained.kind === 'stored') {
      const { lifetimeMs, status } = this.#context.stored(obtained.replica);
      if (sliceOf(request.resolved.key)) return obtained;
      if (lifetimeMs === 0) this.cacheability.notReusable(request, status);
      // A peer's replica may be older than the last response.
      else if (obtained.how === 'peer') this.cacheability.wasReusable(request.resolved);
      else this.cacheability.reusable(request, status, fill.lockTimeout.elapsedMs);
      return obtained;
    }
    if (obtained.kind === 'replaced') return { ...obtained.fetched, kind: 'uncacheable', why: 'partial' };
    const outcome = this.#evaluate(fill, request, obtained.fetched);
    if (outcome.kind === 'uncacheable' && outcome.why !== 'overload')
      dropIfWithdrawn(this.#context, request, outcome.response.status);
    if (outcome.kind === 'streaming' && isParticular(outcome.variant))
      void outcome.stored.then((replica) => replica && this.#commonVariants.consider(request, replica));
    return outcome;
  }

  #notStorable(request: FillRequest, status: number, why: Uncacheable): void {
    const { resolved, hasAuthorization, directives } = request;
    this.cacheability.explain(resolved.key16, why);
    // A client must not be able to disable collapsing for other clients with its own request headers.
    const clientMade = hasAuthorization || directives.has('no-store');
    if (status < 500 && !clientMade && !sliceOf(resolved.key)) this.cacheability.notReusable(request, status);
  }

  #evaluate(fill: Fill, request: FillRequest, fetched: Fetched): FillOutcome {
    const { options, limits } = this.#context;
    const { response } = fetched;
    const file = this.slicer.fileOf(request, response);
    const { status, length = 0 } = file ? { status: 200 } : response;
    const { resolved, lines } = request;
    const { key16 } = resolved;
    const { cacheability } = this;
    const isSlice = sliceOf(resolved.key) !== undefined;
    if (this.#servesStale(request, status)) {
      response.body.destroy();
      const error = new PresageError('ORIGIN_UNREACHABLE', `the origin responded with status ${status}`, {
        status,
      });
      return { kind: 'failed', error };
    }
    const uncacheable = (why: Uncacheable, passed = response): Unfilled => {
      cacheability.explain(key16, why);
      return { kind: 'uncacheable', why, ...fetched, response: passed };
    };
    // A cacheable error must not replace a response that a higher limit would still let this PoP serve.
    const held = this.#heldAfter(request, status);
    if (held && !isFailure(held.status)) return uncacheable('status');
    const withheld = !isSlice && this.stripping.observe(request, response);
    if (withheld) {
      // The waiting requests now take another way, and must not find this fill again.
      this.withdraw(fill);
      this.#noteVary(key16, keyedNames(response));
      return uncacheable(request.isRestored ? 'unchanged' : 'cookie', withheld);
    }
    if (isUpToDate(response)) return { ...fetched, kind: 'uncacheable', why: 'partial' };
    const wasEndless = cacheability.whyUncacheable(key16) === 'event-stream';
    cacheability.explain(key16, undefined);
    // The origin wants a credential, which no request without a client has.
    if (request.isBackground && (status === 401 || status === 403)) cacheability.refused(resolved);
    // Do not record a 408, 429 or 5xx as uncacheable, or waiting peers would give up the URL.
    if ((request.purpose === 'warming' || (request.isBackground && request.isForChild)) && isDistress(status))
      return { ...fetched, kind: 'uncacheable', why: 'status' };
    if (status !== (requiredStatusOf(request) ?? status))
      return uncacheable(status === 206 ? 'partial' : 'status');
    const policy = this.#context.cachePolicyOf(
      resolved,
      { status, headers: response.headers },
      response.receivedAt,
    );
    const framed = response.framed || bodiless(status);
    const why =
      whyNotStored(request, policy) ??
      // An audit must not repeat a request that may be valid only once, and a 304 would confirm a forged body.
      (fetched.parent && policy.lifetimeMs === 0 && !request.isBackground && !isSlice
        ? 'freshness'
        : undefined) ??
      (!framed ? 'framing' : length > options.maxObjectBytes ? 'size' : undefined);
    if (why) {
      this.#notStorable(request, status, why);
      return uncacheable(why);
    }
    const end = endOf(response, policy);
    if (end === 'doubtful' && wasEndless && cacheability.wasNotReusable(key16))
      return uncacheable('event-stream');
    const fields = storedFields(response, policy.omit);
    const headers = file ? headFields(fields, file.size) : fields;
    if (file && policy.omit.some((name) => VERSION_FIELDS.has(name))) return uncacheable('private');
    if (!areStorable(headers) || exceeds(limits.key, request.resolved.key.length)) return uncacheable('size');
    fill.tags = surrogateKeysOf(headers);
    if (!tagsFit(fill.tags)) {
      const reason = `its surrogate keys have more than ${TAGS_LENGTH_MAX} characters`;
      this.#writer.notStored(request.resolved, new PresageError('ORIGIN_PROTOCOL', reason));
      cacheability.notReusable(request, status);
      return uncacheable('size');
    }
    const { names, lifetimeMs } = policy;
    this.#noteVary(key16, names);
    const variant = variantFor(lines, { status, headers });
    if (exceeds(limits.variant, variant.length)) return uncacheable('vary');
    if (!this.#writer.accepts(file || isSlice ? 0 : response.length)) return uncacheable('overload');
    this.#context.deps.cluster?.audits?.observeLifetime(request.resolved.site.id, lifetimeMs);
    if (lifetimeMs === 0 && !isSlice) {
      // Each request needs its own revalidation, so collapsing would only delay it.
      cacheability.notReusable(request, status);
      this.withdraw(fill);
    } else {
      const record = () => cacheability.reusable(request, status, fill.lockTimeout.elapsedMs);
      if (end === 'doubtful') void fill.done.then((replica) => replica && record());
      else if (!isSlice) record();
      if (fill.names.length > 0) this.#publish(fill, this.#nameOf({ ...request, stored: undefined }));
    }
    this.#context.partials.drop(key16);
    return this.#writer.stream(fill, request, file ? this.slicer.cutHead(file, fetched, fill) : fetched, {
      file,
      originStatus: response.status,
      headers,
      names,
      variant,
      lifetimeMs,
      bornAt: bornAtOf(policy, headers, fetched.receivedAt),
      rule: lifetimeRuleOf(resolved.effectiveRules, policy, { status, headers }),
      isReusable: end !== 'doubtful' && isReusable(policy, variant, headers),
      end,
    });
  }
}

/** Whether the origin has confirmed the client's own copy. That does not show whether the response may be stored. */
const isUpToDate = ({ status }: Fetched['response']): boolean => status === 304;

const groupOf = (key16: Key16): number => hash32(key16) % CHANGE_GROUPS;
