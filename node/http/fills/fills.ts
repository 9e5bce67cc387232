import { BriefMap } from '../../../protocol/core/brief-map.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { isDenial, isDistress, isFailure, isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { exceeds } from '../../../protocol/core/ports/metrics.ts';
import { type FetchTicket, isParticular, type Replica } from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { areStorable, TAGS_LENGTH_MAX, tagsFit } from '../../../protocol/core/wire/http-metadata.ts';
import type { Discarded } from '../../../protocol/replication/parent-messages.ts';
import { FairQueue, type SlotClaim } from '../../platform/fair-queue.ts';
import { type SharedCounts, UNSHARED } from '../../platform/shared-counts.ts';
import { ABANDONED, type Requester } from '../admission/quotas.ts';
import type { EdgeContext } from '../cache/context.ts';
import { heldAfterFailure } from '../cache/lookup.ts';
import type { FetchedAhead } from '../cache/observation.ts';
import {
  type Fetched,
  isReusable,
  lifetimeRuleOf,
  type StoredResponse,
  storedFields,
} from '../cache/stored-response.ts';
import { bodiless } from '../messages/messages.ts';
import type { OriginHead } from '../origins/origin.ts';
import { bornAtOf } from '../semantics/cache-policy.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { unknownPartOf, variantFor } from '../semantics/variants.ts';
import { variantOf } from '../semantics/vary.ts';
import { Auditor } from './auditor.ts';
import { turnOf } from './background-turn.ts';
import { Cacheability } from './cacheability.ts';
import { CommonVariants } from './common-variants.ts';
import { endOf } from './endless.ts';
import { Fill, type FillOutcome, type FillRequest, type Uncacheable } from './fill.ts';
import { isAhead, isOwnRequest, requiredStatusOf } from './fill-request.ts';
import { FillWriter } from './fill-writer.ts';
import { Lock } from './lock.ts';
import { Manifests } from './manifests.ts';
import { ticketFor } from './origin-fetch.ts';
import { Pauses } from './pauses.ts';
import { PURPOSES } from './purposes.ts';
import { mayReadAlong } from './reading-along.ts';
import { RemovedFiles } from './removed-files.ts';
import { Revalidations } from './revalidations.ts';
import { carriesSession, renewsSession } from './sessions.ts';
import { headFields, Slicer } from './slices/slicer.ts';
import { validated } from './stripped-responses.ts';
import { type Obtained, Upstream } from './upstream.ts';
import { UrlRecords } from './url-records.ts';
import { Waiters } from './waiters.ts';
import { isSuperseded, withdrawExpired } from './withdrawals.ts';

// Request collapsing. A fill is one fetch into the cache, from a peer or the origin. Without collapsing, each client
// that requests a cold URL would cause its own.
//
// A hundred clients request /app.js at once. The first starts a fill and is its leader. The others find that fill by
// its name: the resource, the variant and any unknown headers. If the response may be stored, they all read it while it
// arrives. Otherwise only the leader gets it, and the others send their own (`misses/misses.ts`).
//
// - Vary is unknown until the first response, so a collapsed request may wait for the wrong variant. `outcomes.ts`
//   checks the response against each request.
// - A request that arrives after a purge or a change of rules never shares a response that was requested before it.
// - A fill takes no personal request (`admission/lane.ts`), and its clients wait only as long as `lock.ts` allows.
// - A fill belongs to all that wait for it, and continues if its leader leaves (`waiters.ts`).

/** Number of groups of resources whose last change is remembered. */
const CHANGE_GROUPS = 4_096;
/** Maximum number of fills that go on after their clients have left. The network that began them has at most half. */
const UNATTENDED_MAX = 256;
/** Fields without which a head cannot name its slices. */
const VERSION_FIELDS = new Set(['etag', 'last-modified', 'content-encoding', 'vary']);

/** A fill, and the part of one request in it. */
export interface Joined {
  readonly fill: Fill;
  readonly leader: boolean;
}

/** The members of a request that name its fill. */
type Named = Pick<FillRequest, 'resolved' | 'lines' | 'stored'>;

/** The fills in progress. Collapses requests for the same resource and variant. */
export class Fills {
  /** Receives the replica with which a fill has ended. */
  onStored: ((request: FillRequest, replica: Replica) => void) | undefined;
  /** Shows HTTP threads which resources have a fill. */
  shared: SharedCounts = UNSHARED;
  readonly records = new UrlRecords();
  readonly revalidations = new Revalidations(this.records);
  readonly slicer: Slicer;
  readonly cacheability: Cacheability;
  readonly manifests: Manifests;
  readonly pauses: Pauses;
  readonly removed: RemovedFiles;
  readonly commonVariants: CommonVariants;
  readonly #context: EdgeContext;
  readonly #upstream: Upstream;
  readonly #writer: FillWriter;
  readonly #running = new BriefMap<string, Fill>();
  readonly #all = new BriefMap<Key16, readonly Fill[]>();
  readonly #unattended = new FairQueue(UNATTENDED_MAX);
  /** The number of changes by unsafe requests, and its value at the last one of each group of resources. */
  #changes = 0;
  readonly #changedAt = new Float64Array(CHANGE_GROUPS);

  constructor(context: EdgeContext) {
    this.#context = context;
    this.slicer = new Slicer(context);
    this.cacheability = new Cacheability(context.deps.clock, this.records);
    this.commonVariants = new CommonVariants(context, (request) => this.complete(request));
    this.removed = new RemovedFiles(context, (request) => this.complete(request));
    const auditor = new Auditor(context, (request) => this.complete(request));
    this.manifests = new Manifests(context, this);
    this.pauses = new Pauses(context.deps.clock, this.records);
    this.#upstream = new Upstream(context, this, auditor);
    this.#writer = new FillWriter(context, this.cacheability, (fill) => this.withdraw(fill));
  }

  /** Records the names in Vary of a storable response, so that further requests wait only for their own variant. */
  noteVary(key16: Key16, names: readonly string[]): void {
    if (names.length > 0 || this.records.get(key16).varyNames) this.records.edit(key16).varyNames = names;
  }

  nameOf({ resolved: { key16 }, lines, stored }: Named): string {
    const names = this.records.get(key16).varyNames;
    return key16 + variantOf(names ?? stored?.names ?? [], lines) + unknownPartOf(lines);
  }

  has(key16: Key16): boolean {
    return this.#of(key16).length > 0;
  }

  /** Waits for the responses of the fills in progress, but not for their bodies. */
  async responded(key16: Key16): Promise<void> {
    await Promise.all(this.#of(key16).map(({ outcome }) => outcome));
  }

  /** Returns the fill in progress that a request could share. */
  find(request: Named): Fill | undefined {
    const fill = this.#all.get(request.resolved.key16) && this.#running.get(this.nameOf(request));
    if (!fill) return undefined;
    const { result, lock, ticket } = fill;
    const isStuck = result
      ? result.kind === 'streaming'
        ? result.body.isStalled
        : result.kind !== 'stored'
      : lock.isReleased;
    const isOutdated =
      ticket.configHash !== request.resolved.effectiveRules.configHash ||
      this.#context.deps.index.purgedSince(ticket, fill.tags);
    return isStuck || isOutdated || fill.waiters.signal.aborted ? undefined : fill;
  }

  /** Joins a matching fill in progress, or starts one. The request that starts a fill is its leader. */
  join(request: FillRequest): Joined {
    const mayJoin = !request.uncollapsed && PURPOSES[request.purpose].collapsing === 'join';
    const fill = mayJoin ? this.find(request) : undefined;
    if (!fill || (request.isForChild && fill.route())) return { fill: this.#start(request), leader: true };
    fill.waiters.add(request.requester);
    if (!request.replication) fill.hurry();
    if (!turnOf(request)) fill.waiters.unawaited.abort(ABANDONED);
    return { fill, leader: false };
  }

  /** Waits for a fill that a client has joined, as the lock allows. Returns the fill whose outcome the client takes. */
  async share(request: FillRequest, { fill, leader }: Joined): Promise<Joined> {
    const { requester } = request;
    const { lock } = fill;
    if (fill.result || request.uncollapsed) return { fill, leader };
    let own = fill;
    if (!leader) {
      const first = await lock.join({
        isCacheable: this.cacheability.isCacheable(request),
        signal: requester.signal,
      });
      requester.signal?.throwIfAborted();
      if (first) return this.move(requester, fill, first);
      fill.waiters.remove(requester);
      own = this.#start({ ...request, skipsPeers: true, isDirect: true }, lock);
      // Mark the joined fill late too: the client watches that one, which may be a refresh and never be late.
      void own.late.promise.then(fill.late.resolve);
    }
    const deserted = new Promise<void>((resolve) => own.waiters.deserted.addEventListener('abort', resolve));
    const first = await Promise.race([lock.take(), own.outcome.then(() => own), deserted]);
    if (!first) {
      // End the request once its client has left, or it would be logged with a response that was never sent.
      discardIfUncacheable(own);
      throw ABANDONED;
    }
    const isUsable =
      first.result?.kind === 'streaming' ? first.result.isReusable : first.result?.kind === 'stored';
    if (first === own || !isUsable || carriesSession(request)) return { fill: own, leader: true };
    // A client gives up its own request only for a body that it can read now.
    if (first.result?.kind === 'streaming' && !mayReadAlong(request.resolved, first.result)) {
      const hasArrived = await Promise.race([first.result.body.arrived(), own.outcome.then(() => false)]);
      if (!hasArrived) return { fill: own, leader: true };
    }
    discardIfUncacheable(own);
    return this.move(requester, own, first);
  }

  /** Lets a client wait for another fill than before. */
  move(requester: Requester, from: Fill, to: Fill): Joined {
    to.waiters.add(requester);
    if (from !== to) from.waiters.remove(requester);
    return { fill: to, leader: false };
  }

  /** With the `lock` of an earlier fill, further requests find the new one only once its head has arrived. */
  #start(request: FillRequest, lock?: Lock<Fill>): Fill {
    const fill = this.#begin(
      request,
      ticketFor(this.#context, request.resolved),
      (begun) => this.#run(begun, request),
      lock,
    );
    if (request.staleIfError) void fill.late.promise.then(() => this.#goOn(fill));
    // Choose the route of a slice only on demand. Most are cut from an open response, and need none.
    fill.route = () => {
      const route = this.#upstream.routeOf(request);
      fill.route = () => route;
      return route;
    };
    if (!sliceOf(request.resolved.key)) fill.route();
    if (isAhead(request)) this.#context.deps.fetchingAhead?.(fill.key16, fetchedAhead(fill));
    if (!request.replication) fill.hurry();
    if (!request.uncollapsed && !lock) this.#publish(fill, this.nameOf(request));
    return fill;
  }

  /** Lets a late fill renew its response after its clients have got the stale one. It may also hang, so no other joins it. */
  #goOn(fill: Fill): void {
    fill.isLate = true;
    fill.waiters.retain();
    this.withdraw(fill);
    this.records.overdue(fill.key16, fill.outcome);
    void fill.outcome.then((outcome) => outcome.kind === 'streaming' && outcome.body.hurry());
  }

  /** Returns a test whether an unsafe request has changed a resource since this call. */
  watchChanges(key16: Key16): () => boolean {
    const changes = this.#changes;
    return () => (this.#changedAt[groupOf(key16)] ?? 0) > changes;
  }

  /** Stores the response to a request that was passed on. `cancel` is called if no client needs the rest of it. */
  adopt(request: FillRequest, fetched: Fetched, cancel: () => void): Fill {
    const fill = this.#begin(request, fetched.ticket, async (begun) =>
      this.#evaluate(begun, request, fetched),
    );
    fill.hurry();
    if (fill.waiters.signal.aborted) cancel();
    else fill.waiters.signal.addEventListener('abort', cancel);
    return fill;
  }

  /** Runs or joins a fill without a client. Returns `undefined` if nothing was stored. Throws if the origin fails. */
  async complete(request: FillRequest): Promise<Replica | undefined> {
    const { fill, leader } = this.join(request);
    const outcome = await fill.outcome;
    if (outcome.kind === 'failed') throw outcome.error;
    if (outcome.kind === 'uncacheable' && leader) outcome.response.body.destroy();
    // Report the status of a joined fill too, so that warming backs off and tries again.
    else if (outcome.kind === 'uncacheable') {
      const { status, receivedAt, requestedAt } = outcome.response;
      request.replication?.responded?.({ status, firstByteMs: receivedAt - requestedAt });
    }
    if (outcome.kind === 'streaming') outcome.body.hurry();
    return fill.done;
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

  #begin(
    request: FillRequest,
    ticket: FetchTicket,
    run: (fill: Fill) => Promise<FillOutcome>,
    lock?: Lock<Fill>,
  ): Fill {
    const { resolved, requester, replication } = request;
    const { deps, options } = this.#context;
    const fill: Fill = new Fill(
      resolved.key16,
      ticket,
      new Waiters(deps.clock, requester, () => this.#placeWithoutClient(fill, request)),
      lock ?? new Lock(deps.clock, options.collapseTimeoutMs),
      run,
      replication?.pace,
    );
    fill.isOwnRequest = isOwnRequest(request);
    fill.tags = request.stored?.replica.tags ?? [];
    this.#all.set(fill.key16, [...this.#of(fill.key16), fill]);
    const { shared } = this;
    shared.add(fill.key16, 1);
    void fill.done.then((replica) => {
      shared.add(fill.key16, -1);
      fill.waiters.retain();
      const others = this.#of(fill.key16).filter((other) => other !== fill);
      if (others.length > 0) this.#all.set(fill.key16, others);
      else this.#all.delete(fill.key16);
      this.withdraw(fill);
      if (replica) this.onStored?.(request, replica);
    });
    return fill;
  }

  /** Returns a place for a fill to go on without a client, if the next one would profit from its response. */
  #placeWithoutClient(
    { key16, lock, result, invalidated }: Fill,
    request: FillRequest,
  ): SlotClaim | undefined {
    const isOvertaken = lock.isReleased && !result;
    const isFutile =
      isOvertaken || invalidated || request.uncollapsed || this.cacheability.wasNotReusable(key16);
    // Abandon a slice with its client: slices are cheap for the origin, and one download leaves several behind.
    if (isFutile || isOwnRequest(request) || sliceOf(request.resolved.key)) return undefined;
    return this.#unattended.take(request.requester.network);
  }

  async #run(fill: Fill, request: FillRequest): Promise<FillOutcome> {
    try {
      const obtained = await this.#upstream.obtain(fill, request);
      const { sent = request } = obtained;
      const late = fill.isLate && obtained.kind === 'fetched' && obtained.fetched;
      if (late && request.stored && (await isSuperseded(this.#context, request.stored, late)))
        fill.invalidated = true;
      return await this.#validate(fill, sent, await this.removed.inPlaceOf(obtained, fill, sent));
    } catch (error) {
      const byParent = coded(error).data.discarded as Discarded | undefined;
      if (!byParent) throw error;
      return this.#discard(fill, byParent);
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
    // Pass a denial or overload on to the child, which must learn of it and validates the response itself.
    const isOfParent = request.isForChild && (isDenial(response.status) || isDistress(response.status));
    if (isOfParent || this.#servesStale(request, response.status))
      return this.#conclude(fill, request, obtained);
    const result = await validated(this.#context, request.resolved, stripped, response);
    if (typeof result !== 'string')
      return this.#conclude(fill, request, {
        ...obtained,
        fetched: { ...obtained.fetched, response: result },
      });
    if (result === 'refused') this.#withdrawExpired(request, response);
    return this.#discard(fill, result);
  }

  /** An origin may refuse background requests, or the credentials of one reader, and still serve other clients. */
  #withdrawExpired(request: FillRequest, response: OriginHead, successor?: Replica): void {
    if (!isOwnRequest(request) && request.lane !== 'authorized' && !sliceOf(request.resolved.key))
      void withdrawExpired(this.#context, request.resolved, request.stored, response, successor);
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
    // A 429 to a client's request may be meant for that client, so leave it to the stale policy below.
    if (request.staleIfError && (status !== 429 || turnOf(request))) return true;
    return this.#context.stalePolicy.allows(this.#heldAfter(request, status), request.lines, status);
  }

  #conclude(fill: Fill, request: FillRequest, obtained: Obtained): FillOutcome {
    if (obtained.kind === 'stored') {
      const { lifetimeMs, status } = this.#context.stored(obtained.replica);
      // Keep the fill open to others. A pull goes on without its client, and the next one would start a second beside it.
      if (obtained.how === 'peer') fill.waiters.retain();
      if (sliceOf(request.resolved.key)) return obtained;
      if (lifetimeMs === 0) this.#notReusable(request, status);
      // Do not turn collapsing on for a peer's replica, which may be older than the last uncacheable response.
      else if (obtained.how === 'peer') this.cacheability.wasReusable(request.resolved);
      else this.cacheability.reusable(request.resolved, unknownPartOf(request.lines));
      return obtained;
    }
    if (obtained.kind === 'replaced') return { ...obtained.fetched, kind: 'uncacheable', why: 'partial' };
    const outcome = this.#evaluate(fill, request, obtained.fetched);
    if (outcome.kind === 'uncacheable' && outcome.why !== 'overload')
      this.#withdrawExpired(request, outcome.response);
    if (outcome.kind === 'streaming' && isRefusal(outcome.status) && request.stored?.status === 200)
      void outcome.stored.then((replica) =>
        this.#withdrawExpired(request, obtained.fetched.response, replica),
      );
    if (outcome.kind === 'streaming' && isParticular(outcome.variant))
      void outcome.stored.then((replica) => replica && this.commonVariants.consider(request, replica));
    return outcome;
  }

  #notReusable({ resolved, lines, crossed }: FillRequest, status: number): void {
    if (!crossed && !sliceOf(resolved.key))
      this.cacheability.notReusable(resolved, unknownPartOf(lines), status);
  }

  #evaluate(fill: Fill, request: FillRequest, fetched: Fetched): FillOutcome {
    const { options, limits } = this.#context;
    const { response } = fetched;
    const sliceable = this.slicer.fileOf(request, response);
    const isDownload =
      sliceable !== undefined &&
      this.slicer.isDownload(request, response, sliceable) &&
      !this.records.get(fill.key16).hasUnfinishedDownload &&
      // Slice a file for which memory or disk are short now. In one piece, it would only be passed on.
      !this.#writer.backlog.isCrowded &&
      this.#context.deps.blobs.admits?.(sliceable.size) !== false;
    const file = isDownload ? undefined : sliceable;
    const { status, length = 0 } = file ? { status: 200 } : response;
    const { resolved, lines } = request;
    const { key16 } = resolved;
    const { cacheability } = this;
    const isSlice = sliceOf(resolved.key) !== undefined;
    if (this.#servesStale(request, status) && !renewsSession(request, response.headers)) {
      response.body.destroy();
      const error = new PresageError('ORIGIN_UNREACHABLE', `the origin responded with status ${status}`, {
        status,
      });
      return { kind: 'failed', error };
    }
    const uncacheable = (why: Uncacheable, isStorable = false): FillOutcome => {
      cacheability.explain(key16, why);
      return { kind: 'uncacheable', why, isStorable, ...fetched };
    };
    // Do not store an error over a good response, which a higher stale-if-error limit could still serve.
    const held = this.#heldAfter(request, status);
    if (held && !isFailure(held.status)) return uncacheable('status');
    // The origin has confirmed the client's own copy. That does not show whether the response may be stored.
    if (response.status === 304) return { ...fetched, kind: 'uncacheable', why: 'partial' };
    const wasEndless = cacheability.whyUncacheable(key16) === 'event-stream';
    cacheability.explain(key16, undefined);
    // Remember the refusal: the origin wants credentials, which no background request has.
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
      policy.refusal ?? (!framed ? 'framing' : length > options.maxObjectBytes ? 'size' : undefined);
    // Do not store a parent's response without a lifetime, which could never be verified.
    // An audit must not repeat a request that may work only once, and a 304 would confirm a forged body.
    const needsOrigin = fetched.parent && policy.lifetimeMs === 0 && !request.isBackground && !isSlice;
    if (why || needsOrigin) {
      this.#notReusable(request, status);
      return uncacheable(why ?? 'freshness', !why);
    }
    const end = endOf(resolved, response, policy);
    // Turn collapsing on only once such a body has ended, or a further client would start in a live stream's past.
    const mayBeEndless = end === 'doubtful' || (end === 'likely' && wasEndless);
    if (end === 'doubtful' && wasEndless && cacheability.wasNotReusable(key16))
      return uncacheable('event-stream');
    const fields = storedFields(response, policy.omit);
    const headers = file ? headFields(fields, file.size) : fields;
    if (file && policy.omit.some((name) => VERSION_FIELDS.has(name))) return uncacheable('private');
    if (!areStorable(headers) || exceeds(limits.key, request.resolved.key.length)) return uncacheable('size');
    const tags = surrogateKeysOf(headers);
    fill.tags = [...fill.tags, ...tags];
    if (!tagsFit(tags)) {
      const reason = `its surrogate keys have more than ${TAGS_LENGTH_MAX} characters`;
      this.#writer.notStored(request.resolved, new PresageError('ORIGIN_PROTOCOL', reason));
      this.#notReusable(request, status);
      return uncacheable('size');
    }
    const { names, lifetimeMs } = policy;
    this.noteVary(key16, names);
    const variant = request.crossed?.variant ?? variantFor(lines, { status, headers });
    if (exceeds(limits.variant, variant.length)) return uncacheable('vary');
    if (!this.#writer.backlog.accepts(file || isSlice ? 0 : response.length)) return uncacheable('overload');
    this.#context.deps.cluster?.audits?.observeLifetime(request.resolved.site.id, lifetimeMs);
    if (lifetimeMs === 0 && !isSlice) {
      // Each request needs its own revalidation, so collapsing would only delay it.
      this.#notReusable(request, status);
      this.withdraw(fill);
    } else if (!request.crossed || !isParticular(variant)) {
      const record = () => cacheability.reusable(resolved, unknownPartOf(lines));
      if (mayBeEndless) void fill.done.then((replica) => replica && record());
      else if (!isSlice) record();
      if (!request.uncollapsed && !fill.invalidated)
        this.#publish(fill, this.nameOf({ resolved, lines, stored: undefined }));
    }
    this.#context.partials.drop(key16);
    if (isDownload) {
      const record = this.records.edit(key16);
      record.hasUnfinishedDownload = true;
      void fill.done.then((replica) => (record.hasUnfinishedDownload = !replica));
    }
    return this.#writer.stream(
      fill,
      request,
      file ? this.slicer.cutHead(file, fetched, request, fill) : fetched,
      {
        file,
        isDownload,
        originStatus: response.status,
        headers,
        names,
        variant,
        lifetimeMs,
        bornAt: bornAtOf(policy, headers, fetched.receivedAt),
        rule: lifetimeRuleOf(resolved.effectiveRules, policy, { status, headers }),
        isReusable: end !== 'doubtful' && isReusable(policy, variant, headers),
        end,
      },
    );
  }
}

/** Closes a response that only the leader of its fill could have read. */
function discardIfUncacheable(fill: Fill): void {
  void fill.outcome.then((outcome) => outcome.kind === 'uncacheable' && outcome.response.body.destroy());
}

async function fetchedAhead(fill: Fill): Promise<FetchedAhead | undefined> {
  const [outcome, replica] = await Promise.all([fill.outcome, fill.done]);
  if (!replica) return undefined;
  if (outcome.kind === 'streaming')
    return { replica, bytes: replica.size, isFromOrigin: !outcome.isFromPeer };
  const isFromPeer = outcome.kind === 'stored' && outcome.how === 'peer';
  return { replica, bytes: isFromPeer ? replica.size : 0, isFromOrigin: !isFromPeer };
}

const groupOf = (key16: Key16): number => hash32(key16) % CHANGE_GROUPS;
