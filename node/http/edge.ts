import type { RequestSample } from '../../protocol/admin/canary/sample.ts';
import type { ResponseCounts } from '../../protocol/admin/monitoring/response-counts.ts';
import type { Shortages } from '../../protocol/admin/monitoring/shortages.ts';
import type { KnownUrls } from '../../protocol/admin/rehearsal/known-urls.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import type { ListenerSpec } from '../config/listeners.ts';
import type { ReplicaServer } from '../p2p/replication/server.ts';
import { clientCountries } from '../platform/geoip.ts';
import type { ChallengeResponse } from './admission/acme-challenge.ts';
import { Admission, type Purger } from './admission/admission.ts';
import { Clients } from './admission/client.ts';
import type { Quotas } from './admission/quotas.ts';
import { Resolver } from './admission/resolver.ts';
import { Cache } from './cache/cache.ts';
import { EDGE_DEFAULTS, EdgeContext, type EdgeDependencies, type EdgeSettings } from './cache/context.ts';
import { Lookup } from './cache/lookup.ts';
import type { OnServed, RequestRecorder } from './cache/observation.ts';
import type { StoredResponse } from './cache/stored-response.ts';
import { Checks } from './checks/checks.ts';
import type { Children, ChildrenDeps } from './cluster/parents/children.ts';
import { prepareForm } from './delivery/compression.ts';
import { Delivery } from './delivery/delivery.ts';
import { Encodings } from './delivery/encodings.ts';
import { Exchanges } from './exchanges.ts';
import { Confirmations } from './fills/confirmations.ts';
import { Fills } from './fills/fills.ts';
import { Slices } from './fills/slices/slices.ts';
import { type ListenerGroup, Listeners } from './listeners/listeners.ts';
import { type FindEncoded, MemoryHits } from './memory-hits.ts';
import type { HttpRequest, HttpResponse } from './messages/messages.ts';
import { Stopwatch } from './messages/stopwatch.ts';
import { HubBranches } from './misses/hub-branches.ts';
import { Misses } from './misses/misses.ts';
import { EarlyHints } from './prefetch/early-hints.ts';
import { ListedFiles } from './prefetch/listed-files.ts';
import { Prefetcher } from './prefetch/prefetcher.ts';
import { Premieres } from './prefetch/premieres.ts';
import { Refresher } from './prefetch/refresher.ts';
import { ReplicaFills } from './prefetch/replica-fills.ts';
import { UsualScheme } from './prefetch/usual-scheme.ts';
import { Authorizer } from './proxy/authorizer.ts';
import { OriginProxy } from './proxy/proxy.ts';
import { Reports, type RequestObservers } from './reports.ts';
import { handle, type OnAdmitted, type Parts, receive, replaced, replyToChild } from './request-path.ts';
import type { SeenRequests } from './tap/sinks.ts';
import type { SiteObserver } from './witness.ts';

/** Maximum number of aborted responses that are named in the log. */
const CUT_LOGGED_MAX = 20;

/** The parts of an edge that serve its threads. */
export interface EdgeCore {
  readonly context: EdgeContext;
  readonly resolver: Resolver;
  readonly lookup: Lookup;
  readonly clients: Clients;
  readonly quotas: Quotas;
  readonly fills: Pick<Fills, 'shared'>;
  readonly encodings: Encodings;
  readonly handle: Edge['handle'];
  readonly observe: OnServed;
  readonly seen: SeenRequests;
}

/**
 * The HTTP edge: a shared cache (RFC 9111) in front of the sites' origins. This class builds its parts, listens and
 * closes. `request-path.ts` tells how they serve a request.
 *
 * @example
 * const edge = new Edge(edgeOptions(config, 'fra1'), { index, blobs, site, fill, origin, … });
 * edge.servesOn(await edge.listeners.apply(plan));
 */
export class Edge {
  /** Tells probes why this PoP should get no new clients. */
  whyNotReady: () => string | undefined = () => undefined;
  challengeResponse: ChallengeResponse = () => undefined;
  /** Answers purges that arrive at the listeners of the sites. */
  purger: Purger | undefined;
  /** The responses that this PoP sends as a parent. */
  children: Children | undefined;
  replicaServer: ReplicaServer | undefined;
  /** Can be replaced by threads before the first address is opened. */
  listeners: ListenerGroup;
  readonly core: EdgeCore;
  /** Counts all responses, also those of HTTP threads. */
  readonly responses: ResponseCounts;
  readonly shortages: Shortages;
  readonly sample: RequestSample;
  readonly knownUrls: KnownUrls;
  readonly witness: SiteObserver;
  readonly fills: Fills;
  readonly checks: Checks;
  readonly replication: ReplicaFills;
  readonly refresher: Refresher;
  readonly listedFiles: ListedFiles;
  readonly premieres: Premieres;
  readonly #parts: Parts;
  readonly #ahead: RequestObservers;

  constructor(settings: EdgeSettings, deps: EdgeDependencies) {
    const context = new EdgeContext({ ...EDGE_DEFAULTS, ...settings }, deps);
    const { options, via, pop } = context;
    const { clock, metrics, memory, files } = deps;
    const clients = new Clients(
      deps.regionOf,
      options.trusted,
      deps.clientKey,
      clientCountries(options.geoDatabase, clock),
    );
    const resolver = new Resolver(deps);
    const lookup = new Lookup(context);
    const cache = new Cache(context, lookup);
    const fills = new Fills(context);
    const refresher = new Refresher(context, fills);
    const prefetcher = new Prefetcher(context, resolver, refresher, fills);
    this.fills = fills;
    this.refresher = refresher;
    const scheme = new UsualScheme(
      () => options.trusted.length > 0 || this.listeners.plan.listeners.some(({ secure }) => secure),
    );
    this.#ahead = { prefetcher, refresher, scheme, pulls: fills.manifests.budget };
    this.listedFiles = new ListedFiles(context, { lookup, fills, scheme });
    this.replication = new ReplicaFills(context, { ...this.#ahead, lookup, fills, files: this.listedFiles });
    this.premieres = new Premieres(context, {
      fills,
      lookup,
      refresher,
      scheme,
      replication: this.replication,
    });
    const encodings = new Encodings(deps);
    const encoded: FindEncoded = (replica, form) => encodings.get(replica, form);
    fills.onStored = (request, replica) => {
      const { resolved, lines, isForChild } = request;
      fills.outsiders.confirmAhead(request, context.stored(replica, resolved.site));
      context.threads?.stored(context.stored(replica, resolved.site));
      if (!isForChild && resolved.effectiveRules.settings.compress)
        prepareForm(context, encodings, context.stored(replica), lines('accept-encoding'));
    };
    const checks = new Checks(context, fills);
    this.checks = checks;
    const reports = new Reports(context, this.#ahead, checks);
    this.responses = reports.responses;
    this.shortages = reports.shortages;
    this.sample = reports.sample;
    this.sample.countryOf = clients.countryOf;
    this.knownUrls = reports.knownUrls;
    const exchanges = new Exchanges(context, clients);
    context.isStrained = () => exchanges.quotas.isStrained;
    this.witness = reports.witness;
    const admission = new Admission(options, {
      clock,
      clients,
      resolver,
      limits: exchanges.quotas.ofRules,
      whyNotReady: () => this.whyNotReady(),
      challengeResponse: (host, token) => this.challengeResponse(host, token),
      purger: () => this.purger,
      answerFront: (head, socket) => deps.leaseIssuer?.answerTest(head, socket),
    });
    const misses = new Misses(context, cache, lookup, fills);
    const parts: Parts = {
      context,
      admission,
      memory: new MemoryHits(context, lookup, encoded, reports.served, checks.picker),
      checks,
      exchanges,
      authorizer: new Authorizer(context),
      proxy: new OriginProxy(context, resolver, misses),
      hints: new EarlyHints(context, lookup, prefetcher.reader),
      cache,
      confirmations: new Confirmations(context, cache),
      misses,
      branches: new HubBranches(context, lookup, fills),
      slices: new Slices(context, cache, fills, misses),
      delivery: new Delivery({
        via,
        pop,
        clock,
        metrics,
        uplink: context.uplink,
        encodings,
        clientTimeoutMs: options.clientTimeoutMs,
      }),
      reports,
    };
    this.#parts = parts;
    this.core = {
      context,
      resolver,
      lookup,
      clients,
      quotas: exchanges.quotas,
      fills,
      encodings,
      handle: this.handle,
      observe: reports.served,
      seen: reports.seen,
    };
    this.listeners = new Listeners(options, {
      clock,
      metrics,
      memory,
      files,
      memoryBytes: memory.limit.max,
      isAlone: context.isAlone,
      isFront: (address) => clients.isFront(address),
      receive: (head, socket) => receive(parts, head, socket),
      handle: this.handle,
      refused: reports.countRefusal,
    });
  }

  /** The parts of an edge that make it a parent. */
  get forChildren(): Pick<ChildrenDeps, 'context' | 'fills' | 'quotas' | 'replyToChild' | 'replaced'> {
    return {
      ...this.core,
      fills: this.fills,
      replyToChild: (exchange) => replyToChild(this.#parts, exchange),
      replaced: (exchange, reply, failure) => replaced(this.#parts, exchange, reply, failure),
    };
  }

  set recorder(recorder: RequestRecorder) {
    this.#parts.reports.recorder = recorder;
  }

  /** Serves one request from any kind of connection. */
  readonly handle = (message: HttpRequest, response: HttpResponse, onAdmitted?: OnAdmitted): void =>
    handle(
      this.#parts,
      { message, response, stopwatch: new Stopwatch(this.#parts.context.deps, message.arrival) },
      onAdmitted,
    );

  /**
   * Reports the open listeners. They determine the port in redirects, and the scheme of the first background requests.
   */
  servesOn(listeners: readonly ListenerSpec[]): void {
    const secure = listeners.filter((listener) => listener.secure);
    this.#parts.delivery.tlsPort = secure.find((listener) => 'port' in listener)?.port;
    if (secure.length > 0) this.#ahead.scheme.count(true);
  }

  /** Asks the connected clients to reconnect, so that they query DNS again. Responses in progress continue. */
  retireConnections(): void {
    this.listeners.retire();
  }

  /** Returns the number of retired connections with a response in progress. */
  async unfinished(): Promise<number> {
    return this.listeners.unfinished();
  }

  /** Returns the site of each request that has waited for the head of its response since before `time`, monotonic ms. */
  waitingSince(time: number): SiteId[] {
    return this.#parts.exchanges.inProgress
      .filter(({ startedAt, response }) => startedAt < time && !response.headersSent)
      .map(({ resolved }) => resolved.site.id);
  }

  /** Gives the bodies that the clients of other PoPs are reading from this one `graceMs` to finish, and begins no more. */
  async closeForPeers(graceMs: number): Promise<void> {
    await Promise.all([this.children?.close(graceMs), this.replicaServer?.close(graceMs)]);
  }

  /** Stops listening. Aborts and logs the responses that do not finish within `graceMs`. */
  async close(graceMs = 0): Promise<void> {
    const { log } = this.core.context.deps;
    const { exchanges } = this.#parts;
    const onCut = (connections: number) => {
      // Log the keys without their queries, which may contain personal data.
      const resources = exchanges.inProgress
        .slice(0, CUT_LOGGED_MAX)
        .map(({ resolved }) => resolved.key.split('?', 1)[0]);
      log.warn('responses were cut at shutdown: raise http.grace, or drain first', {
        connections,
        resources,
      });
    };
    const responses = exchanges.inProgress.length;
    if (responses > 0) log.info('waiting for responses to finish', { responses, graceMs });
    this.core.context.background.close();
    this.refresher.close();
    this.#ahead.prefetcher.close();
    await Promise.all([this.listeners.close(graceMs, onCut), this.closeForPeers(graceMs)]);
    await this.checks.shadowMode.close();
    await this.fills.written();
  }

  /** Returns the caching metadata of a replica, as requests use it. */
  parse(replica: Replica): StoredResponse {
    return this.core.context.stored(replica);
  }

  /**
   * Forgets what was learned under earlier rules. Otherwise, a URL with a new lifetime would not be replicated for an
   * hour.
   */
  rulesChanged(site: SiteId): void {
    this.fills.cacheability.forget(site);
    this.core.context.partials.forget(site);
  }
}
