import { Readable } from 'node:stream';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { isFailure, isServerError } from '../../../protocol/core/origin-statuses.ts';
import { arrived, type FetchTicket, type Replica } from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { asksAlike } from '../../../protocol/sites/periods.ts';
import type { Resolved } from '../admission/request.ts';
import type { HedgedPull, ParentRoute, PeerFill, PeerUse } from '../cache/cluster.ts';
import type { EdgeContext } from '../cache/context.ts';
import { freshen } from '../cache/freshen.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import type { Signal } from '../messages/cancellation.ts';
import type { OriginRequest, OriginResponse } from '../origins/origin.ts';
import { underRules } from '../proxy/origin-request.ts';
import { whyNotStored } from '../semantics/cache-policy.ts';
import type { Fields } from '../semantics/fields.ts';
import { isRegistryManifest, namedHashOf } from '../semantics/named-content.ts';
import { isRemoved } from '../semantics/removals.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { unkeyedNames, withImpliedVary, withRuledVary } from '../semantics/variants.ts';
import type { Auditor } from './auditor.ts';
import { turnOf } from './background-turn.ts';
import type { Fill, FillOutcome, FillRequest } from './fill.ts';
import {
  extentOf,
  isPulledFromParent,
  lacksCredentials,
  mayUseParent,
  peerUseOf,
  reportResponse,
} from './fill-request.ts';
import { hedged } from './hedged-pull.ts';
import type { FetchedManifest, Manifests } from './manifests.ts';
import type { Pauses } from './pauses.ts';
import { PURPOSES } from './purposes.ts';
import { likeClientsOf } from './requests.ts';
import { Revalidations } from './revalidations.ts';
import { fetchRest } from './slices/origin-ranges.ts';
import type { Slicer } from './slices/slicer.ts';
import type { UrlRecords } from './url-records.ts';

// The source of a fill. The PoPs form a tiered cache: a peer is often nearer than the origin, and saves it egress.
//
// A fill first asks other PoPs, if its purpose allows that (`purposes.ts`). A fresh replica from there ends it.
// Otherwise the request goes to the origin, directly or through a parent, with the validator of the stored
// response if there is one. Peers that are slower than the origin stay in reserve, in case it fails or is late
// (`hedged-pull.ts`).
//
// - A failure of peers never fails a client's fill. After `PEERS_TIMEOUT_MS`, the origin is asked.
// - Each origin request has a ticket, which records the purges that were applied before it was sent. If a matching
//   purge arrives before the head of a storable response, the request is repeated, up to `REPEATS_MAX` times.
// - A replica that is not trusted is never revalidated with its validator (`auditor.ts`).

/** Maximum number of retries after a purge during a fetch, so that continuous purges cannot stall clients. */
const REPEATS_MAX = 2;
/** Maximum time that a client waits for other PoPs before the fill falls back to the origin, real ms. */
const PEERS_TIMEOUT_MS = 10_000;
/** Time that a client waits to learn whether this PoP reaches the origin again, real ms. */
const PROBE_MS = 1_000;

/** A replica, or an origin response. A `replaced` one has the body of an older replica or none, and must not be stored. */
export type Obtained =
  | Extract<FillOutcome, { kind: 'stored' }>
  | { readonly kind: 'fetched' | 'replaced'; readonly fetched: Fetched };

/** No rules have this config hash, so a response with it is neither stored nor shared. */
const FORMER_CONFIG = 'former';

/** The fill or the single client for which an origin request is sent. */
interface Sender extends Pick<Fill, 'ticket'> {
  readonly waiters: Pick<OriginRequest, 'queued'> & { readonly signal: Signal; readonly unawaited?: Signal };
}

type PeerHooks = Pick<Parameters<PeerFill['fill']>[1], 'onSlowerPeers' | 'onOffer'>;

interface UpstreamParts {
  readonly slicer: Slicer;
  readonly manifests: Manifests;
  readonly pauses: Pauses;
  readonly records: UrlRecords;
}

/** Gets the response for a fill: from other PoPs if possible, otherwise from the origin. */
export class Upstream {
  readonly #context: EdgeContext;
  readonly #slicer: Slicer;
  readonly #auditor: Auditor;
  readonly #manifests: Manifests;
  readonly #pauses: Pauses;
  readonly #revalidations: Revalidations;

  constructor(context: EdgeContext, { slicer, manifests, pauses, records }: UpstreamParts, auditor: Auditor) {
    this.#revalidations = new Revalidations(records);
    this.#manifests = manifests;
    this.#pauses = pauses;
    this.#context = context;
    this.#slicer = slicer;
    this.#auditor = auditor;
  }

  /** Records the purges that are applied now, and the rules that shape the request. */
  ticket(resolved: Resolved): FetchTicket {
    const { key, key16, site, effectiveRules } = resolved;
    const configHash = this.#isBeforeMove(resolved) ? FORMER_CONFIG : effectiveRules.configHash;
    return this.#context.deps.index.begin(key, key16, site.id, configHash);
  }

  /** Whether the site has moved since the request began. It still goes to the old origin, so its response must not be stored. */
  #isBeforeMove({ site, name }: Resolved): boolean {
    return !asksAlike(site, this.#context.deps.site(name) ?? site);
  }

  /** Returns the way through a parent, unless a fill should go directly. */
  routeOf(request: FillRequest): ParentRoute | undefined {
    const { cluster } = this.#context.deps;
    const use = peerUseOf(request);
    if (!use || !cluster?.hasPeers() || !mayUseParent(request)) return undefined;
    // A parent must not carry a background request past a pause.
    if (turnOf(request) && this.#context.background.of(request.resolved).pausedMs > 0) return undefined;
    return cluster.parents?.routeFor(request.resolved, request.headers, use);
  }

  /**
   * Throws if the origin fails, and `CONTENT_UNCACHEABLE` instead of sending a futile background request. `sent` is set if
   * the origin may have got other headers than those of `request`.
   */
  async obtain(fill: Fill, request: FillRequest): Promise<Obtained & { readonly sent?: FillRequest }> {
    const { index, demand, cluster } = this.#context.deps;
    let reserve: HedgedPull | undefined;
    let model: Pick<Replica, 'variant' | 'clientHeaders'> | undefined =
      request.replication && (request.stored?.replica ?? index.get(fill.key16)[0]);
    const hooks: PeerHooks = {
      onSlowerPeers(holders) {
        reserve = holders;
      },
      onOffer(offered) {
        model = offered;
      },
    };
    const slice = sliceOf(request.resolved.key);
    const use = slice && this.#slicer.downloadWith(slice, request) ? undefined : peerUseOf(request);
    const answer =
      use && cluster?.hasPeers() ? await this.#askPeers(cluster.peers, fill, request, use, hooks) : undefined;
    if (answer === 'uncacheable' && request.isBackground) throw new PresageError('CONTENT_UNCACHEABLE');
    const found = answer === 'uncacheable' ? undefined : answer;
    let isAudit = request.purpose === 'audit';
    if (found && index.isTrusted(found.replica)) {
      const stored = this.#context.stored(found.replica, request.resolved.site);
      if (stored.fresh(demand.now()) || request.isBackground)
        void found.stored.then((replica) => this.#auditor.sample(request, replica));
      // The client's request must go to the origin anyway, so it also serves as the audit.
      else isAudit = cluster?.audits?.selects(found.replica.site, stored.lifetimeMs) ?? false;
      if (stored.fresh(demand.now()) && !stored.isUnconfirmed)
        return { ...found, kind: 'stored', how: 'peer' };
      // A stale replica must be stored before it can be revalidated.
      const replica = await found.stored;
      if (replica && !isAudit) return { ...arrived(replica), kind: 'stored', how: 'peer' };
    }
    if (
      this.#pauses.has(fill.key16) &&
      (request.staleIfError || (request.stored && PURPOSES[request.purpose].status === 'same'))
    )
      throw new PresageError('ORIGIN_UNREACHABLE', 'the origin has asked for a pause', { status: 429 });
    if (request.replication?.isPeersOnly && fill.waiters.abandonIfAlone())
      throw new PresageError('CONTENT_MISSING', 'no other PoP has sent the file');
    fill.lockTimeout.start();
    if (use) fill.ticket = this.ticket(request.resolved);
    const suspect = [request.stored, found].find((one) => one && (isAudit || !index.isTrusted(one.replica)));
    const sent = likeClientsOf(this.#context, request, model);
    if (!suspect) {
      const origin = this.#askOrigin(fill, sent, request.stored);
      reserve ??= this.#newerAtPeers(fill, request);
      const obtained = reserve ? this.#hedged(origin, request, reserve) : origin;
      return sent === request ? obtained : { ...(await obtained), sent };
    }
    // Only the origin itself can settle a doubt.
    fill.route = undefined;
    const head = async () => this.#send(sent, [], fill, 'HEAD');
    const proven = await this.#auditor.verify(fill, sent, suspect.replica, head);
    return proven
      ? { ...arrived(proven), kind: 'stored', how: 'verified' }
      : { ...(await this.#askOrigin(fill, sent, undefined)), sent };
  }

  /** Sends a request that has no fill yet. */
  send(request: FillRequest, signal: Signal): Promise<Fetched> {
    return this.#send(request, [], { ticket: this.ticket(request.resolved), waiters: { signal } });
  }

  /** Continues with the response to `send`, once it has a fill. */
  adopt(fill: Fill, request: FillRequest, fetched: Fetched): Promise<Obtained> {
    return this.#askOrigin(fill, request, undefined, fetched);
  }

  /** Keeps the holders in reserve if the stored response is too old to be served when the origin fails. */
  #newerAtPeers(fill: Fill, request: FillRequest): HedgedPull | undefined {
    const { stalePolicy, deps } = this.#context;
    const { purpose, stored, staleIfError, uncollapsed, resolved } = request;
    const peers = deps.cluster?.peers;
    if (purpose !== 'client' || !stored?.isReusable || staleIfError || uncollapsed) return undefined;
    // The replicas of other PoPs have the same version, and mostly expire at the same time.
    if (stalePolicy.limitOf(stored) === undefined && deps.index.validity(stored.replica) === 'valid')
      return undefined;
    if (!peers?.isHeld?.(resolved.key16)) return undefined;
    const { source } = request;
    return {
      afterMs: undefined,
      pull: async (signal) => {
        const options = {
          use: 'preferred',
          source,
          signal,
          awaited: fill.awaited,
        } as const;
        const found = await peers.fill(resolved, options);
        return found === 'uncacheable' ? undefined : found;
      },
    };
  }

  /**
   * Takes only a replica that the client can get as it is, because its request must not reach the origin again. A stale
   * one is stored, where `StaleIfErrorPolicy` finds it if the origin fails.
   */
  #hedged(origin: Promise<Obtained>, request: FillRequest, { afterMs, pull }: HedgedPull): Promise<Obtained> {
    const { index, demand, clock } = this.#context.deps;
    return hedged<Obtained>(clock, {
      origin,
      afterMs,
      isFailure: (obtained) => obtained.kind !== 'stored' && isFailure(obtained.fetched.response.status),
      discard: (obtained) => obtained.kind !== 'stored' && obtained.fetched.response.body.destroy(),
      reserve: async (signal) => {
        const found = await pull(signal).catch(() => undefined);
        if (!found || !index.isTrusted(found.replica)) return undefined;
        const stored = this.#context.stored(found.replica, request.resolved.site);
        const isUsable =
          sliceOf(request.resolved.key) ||
          (stored.fresh(demand.now()) && !stored.isUnconfirmed && stored.selectedBy(request.lines));
        if (!isUsable) return found.stored.then(() => undefined);
        void found.stored.then((replica) => this.#auditor.sample(request, replica));
        return { ...found, kind: 'stored', how: 'peer' };
      },
    });
  }

  /** Fetches a resource, or revalidates `held`. Repeats the request only after a response that could be stored. */
  async #askOrigin(
    fill: Fill,
    request: FillRequest,
    held: StoredResponse | undefined,
    first?: Fetched,
  ): Promise<Obtained> {
    // Unknown headers must not change a common response through a 304.
    const isUnkeyed = held && !held.isParticular && unkeyedNames(request.lines, held).length > 0;
    // After a rollback, a 304 would leave a file marked as removed.
    let stored = isUnkeyed || held?.isUnconfirmed || (held && isRemoved(held.headers)) ? undefined : held;
    // Another origin may have an older date, or the same ETag, for other content.
    if (stored && this.#context.deps.index.isSetAside(stored.replica)) stored = undefined;
    for (let repeated = 0; ; ) {
      const fetched: FetchedManifest =
        (repeated === 0 && first) || (await this.#fetch(request, stored, fill));
      const { response } = fetched;
      this.#pauses.observe(request.resolved, request.lines, response);
      if (fetched.isUnpulled) {
        if (request.purpose === 'resolution') return { kind: 'replaced', fetched };
        throw new PresageError('CONTENT_UNCACHEABLE');
      }
      if (stored) this.#revalidations.observe(stored, fetched);
      if (response.status === 304 && stored) {
        response.body.destroy();
        const confirmed = fill.invalidated ? undefined : await this.#confirmed(request, stored, fetched);
        if (confirmed) return confirmed;
        // The resource was invalidated during revalidation, or the 304 cannot be used. Fetch it unconditionally.
      } else if (repeated < REPEATS_MAX && this.#isPurged(request, fetched)) {
        // No client has received any of the response, so it can be fetched again.
        response.body.destroy();
        repeated++;
      } else {
        if (fetched.parent) void fill.done.then((replica) => this.#auditor.sample(request, replica));
        return { kind: 'fetched', fetched };
      }
      stored = undefined;
      fill.ticket = this.ticket(request.resolved);
    }
  }

  /** Applies a 304. If the result may not be stored, it becomes a response for the leader, with the stored body. */
  async #confirmed(
    request: FillRequest,
    stored: StoredResponse,
    fetched: Fetched,
  ): Promise<Obtained | undefined> {
    const freshened = await freshen(this.#context, request, request.resolved, stored, fetched);
    if (freshened?.kind === 'stored')
      return {
        ...arrived(freshened.replica),
        kind: 'stored',
        how: 'revalidated',
        personal: freshened.personal,
      };
    if (!freshened || stored.file) return undefined;
    const { status, size } = stored.replica;
    const body = Readable.from(this.#context.read(stored.replica), { objectMode: false });
    const headers: Fields = [...freshened.headers, ['content-length', String(size)]];
    const response = { ...fetched.response, status, headers, body, length: size, framed: true };
    return {
      kind: freshened.kind === 'replaced' ? 'replaced' : 'fetched',
      fetched: { ...fetched, response },
    };
  }

  /** Whether a response could be stored, except that it was requested before a purge. */
  #isPurged(request: FillRequest, { ticket, response }: Fetched): boolean {
    if (!this.#context.deps.index.purgedSince(ticket, surrogateKeysOf(response.headers))) return false;
    if (this.#isBeforeMove(request.resolved)) return false;
    const whole = response.status === 206 ? { ...response, status: 200 } : response;
    return !whyNotStored(request, this.#context.cachePolicyOf(request.resolved, whole, response.receivedAt));
  }

  #fetch(request: FillRequest, stored: StoredResponse | undefined, fill: Fill): Promise<Fetched> {
    const slice = sliceOf(request.resolved.key);
    const { partials, deps } = this.#context;
    const conditions = stored && !slice ? this.#revalidations.conditionsFor(stored, deps.demand.now()) : [];
    // A revalidation costs the origin no body, and a 304 from a parent would leave no trace in the provenance.
    // But a slice whose pull has failed streams from the parent, which may only be busy.
    const route = conditions.length > 0 || request.purpose === 'refresh' ? undefined : fill.route;
    const send = (fields: Fields) =>
      route
        ? this.#sendBy(route, request, fields, fill)
        : this.#send(request, [...conditions, ...fields], fill);
    if (slice) return this.#slicer.fetchSlice(slice, request, fill, send);
    if (request.ownRange) return this.#slicer.fetchOwnRange(request, request.ownRange, send);
    if (extentOf(request) === 'head') return this.#slicer.fetchHead(request, send);
    if (isRegistryManifest(request.resolved))
      return this.#manifests.fetch(fill, request, stored, (method) =>
        method === 'GET' && !stored ? send([]) : this.#send(request, [], fill, method),
      );
    // A personal response may have the validator of a shared one, but must get neither its fields nor its bytes.
    const mayBePersonal = request.uncollapsed || request.isRestored || request.lines('cookie').length > 0;
    const known = stored || mayBePersonal ? undefined : partials.select(request.resolved, request.lines);
    return known ? fetchRest(known, send, deps.clock.now()) : send([]);
  }

  async #sendBy(route: ParentRoute, request: FillRequest, fields: Fields, fill: Fill): Promise<Fetched> {
    const throughParent = () => this.#throughParent(route, request, fields, fill);
    if (!route.isReserve) return (await throughParent()) ?? this.#send(request, fields, fill);
    return hedged<Fetched>(this.#context.deps.clock, {
      origin: this.#send(request, fields, fill),
      afterMs: PROBE_MS,
      isFailure: ({ response }) => isFailure(response.status),
      discard: ({ response }) => response.body.destroy(),
      reserve: async (signal) => {
        const fetched = await throughParent().catch(() => undefined);
        if (signal.aborted) fetched?.response.body.destroy();
        return fetched;
      },
    });
  }

  async #throughParent(
    route: ParentRoute,
    request: FillRequest,
    fields: Fields,
    fill: Fill,
  ): Promise<Fetched | undefined> {
    const { demand, clock } = this.#context.deps;
    const { ticket } = fill;
    const [startedAt, requestedAt] = [clock.monotonic(), demand.now()];
    const answer = await route.fetch?.({
      ...request,
      headers: [...request.headers, ...fields],
      signal: fill.waiters.signal,
      waitsFor: (pulse) => {
        fill.lockTimeout.pulse = pulse;
      },
      direct: async (headers) => (await this.#send({ ...request, headers }, [], fill)).response,
    });
    if (!answer) return undefined;
    const { response, ...parent } = answer;
    if (turnOf(request)) this.#context.background.of(request.resolved).observe(response);
    const receivedAt = Math.max(0, demand.now() - (parent.sharedForMs ?? 0));
    reportResponse(request, response, clock.monotonic() - startedAt);
    return {
      ticket,
      response: keyed(request, response),
      parent,
      requestedAt: Math.min(requestedAt, receivedAt),
      receivedAt,
    };
  }

  /** Sends the request of a client at once, and any other in its turn. */
  #send(request: FillRequest, fields: Fields, sender: Sender, method?: 'GET' | 'HEAD'): Promise<Fetched> {
    const turn = turnOf(request);
    const send = () => this.#sendNow(request, fields, sender, method);
    if (!turn) return send();
    const { signal, unawaited } = sender.waiters;
    const queue = this.#context.background.of(request.resolved);
    return queue.run({ ...turn, signal, unawaited }, send, ({ response }) => response);
  }

  #sendNow(
    request: FillRequest,
    fields: Fields,
    { ticket, waiters }: Sender,
    method: 'GET' | 'HEAD' = 'GET',
  ): Promise<Fetched> {
    const { demand, origin, clock, fetchTimes, cluster } = this.#context.deps;
    const { resolved, path, requester, headers, interim, staleIfError, source, isBackground } = request;
    const { site, effectiveRules } = resolved;
    if (lacksCredentials(request)) return Promise.reject(new PresageError('CONTENT_UNCACHEABLE'));
    if (isBackground && this.#hasOldRules(resolved))
      return Promise.reject(
        new PresageError('CONTENT_FENCED', 'the rules have changed since the request was planned'),
      );
    const requestedAt = demand.now();
    const startedAt = clock.monotonic();
    const ruled = underRules(resolved, path, fields.length > 0 ? [...headers, ...fields] : headers);
    const sent = origin.fetch({
      site,
      host: ruled.host,
      settings: effectiveRules.settings,
      path: ruled.path,
      headers: isRegistryContent(resolved) ? uncoded(ruled.headers) : ruled.headers,
      method,
      fills: sliceOf(resolved.key) ? 'slice' : 'resource',
      network: requester.network,
      isDispensable: staleIfError || source !== 'client',
      signal: waiters.signal,
      queued: (claim) => waiters.queued?.(claim),
      interim,
    });
    return sent.then((response) => {
      if (!isServerError(response.status)) {
        fetchTimes.firstByte(site.id, clock.monotonic() - startedAt);
        // A PoP that ranks late for its first handshake would use a parent, and so never measure a warm connection.
        cluster?.parents?.measured(site.id, response.firstByteMs ?? clock.monotonic() - startedAt);
      }
      reportResponse(request, response, clock.monotonic() - startedAt);
      return { ticket, response: keyed(request, response), requestedAt, receivedAt: demand.now() };
    });
  }

  #hasOldRules({ name, key, effectiveRules }: Resolved): boolean {
    const site = this.#context.deps.site(name);
    return site !== undefined && effectiveRulesOfKey(site, key).configHash !== effectiveRules.configHash;
  }

  async #askPeers(
    peers: PeerFill,
    fill: Fill,
    request: FillRequest,
    use: PeerUse,
    hooks: PeerHooks,
  ): ReturnType<PeerFill['fill']> {
    const { metrics, clock } = this.#context.deps;
    const { pace, awaited, route } = fill;
    const { purpose, resolved, source, younger, headers } = request;
    const controller = new AbortController();
    const { signal } = fill.waiters;
    signal.addEventListener('abort', () => controller.abort(signal.reason));
    let isOver = false;
    let cancelTimeout: (() => void) | undefined;
    void awaited.then(() => {
      if (!isOver)
        cancelTimeout = clock.after(younger?.timeoutMs ?? PEERS_TIMEOUT_MS, () => controller.abort());
    });
    try {
      return await peers.fill(resolved, {
        source,
        awaited,
        signal: controller.signal,
        use,
        isBulk: PURPOSES[purpose].isBulk && sliceOf(resolved.key) !== undefined,
        otherwise: route?.source,
        // Copies that can wait come from the nearest holder, which spares the parent's uplink.
        endsAtParent: route?.isHeld && !PURPOSES[purpose].isBulk && !isPulledFromParent(request),
        onBehalf: route && isPulledFromParent(request) ? { parents: route.pops, headers } : undefined,
        ...hooks,
        ...(younger && { variant: younger.variant, maxAgeMs: younger.maxAgeMs }),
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

const isRegistryContent = ({ effectiveRules, key }: Resolved): boolean =>
  effectiveRules.settings.originAuth?.kind === 'registry' && namedHashOf(key) !== undefined;

/** A large layer that a proxy compresses once more could not be checked, and so not be stored. */
const uncoded = (headers: Fields): Fields =>
  headers.map(([name, value]) => [name, name === 'accept-encoding' ? 'identity' : value]);

/** Adds the Vary that the rules and the request imply. */
function keyed({ resolved, headers, stored }: FillRequest, response: OriginResponse): OriginResponse {
  const varied = withImpliedVary(
    withRuledVary(response, resolved.effectiveRules.settings.key),
    headers,
    stored?.headers,
  );
  return varied === response.headers ? response : { ...response, headers: varied };
}
