import type { CopyOptions } from '../../actors/supervision/parts.ts';
import type { Site } from '../../protocol/charter/charter.ts';
import { siteAllows } from '../../protocol/charter/charter.ts';
import { coded, codeOf, type ErrorCode } from '../../protocol/errors.ts';
import { type Key16, key16Of } from '../../protocol/ids.ts';
import type { Replica } from '../../protocol/replica.ts';
import { hostName } from '../../protocol/sites/key.ts';
import { type Slice, type SlicedFile, STORED_HEAD_BYTES, sliceOf } from '../../protocol/slices.ts';
import type { ListenerSpec } from '../config/listeners.ts';
import type { Endpoint } from '../config/units.ts';
import type { EdgeTls } from '../tls/certificates.ts';
import { Admission } from './admission/admission.ts';
import { type Client, Clients } from './admission/client.ts';
import { redirectToHttps } from './admission/https-redirect.ts';
import { answerProbe, HEALTH_PATH } from './admission/probes.ts';
import { Quotas, type Requester } from './admission/quotas.ts';
import type { Exchange, Resolved, ResolvedRequest } from './admission/request.ts';
import { Prefetcher } from './ahead/prefetcher.ts';
import { Refresher, type VariantName } from './ahead/refresher.ts';
import { UsualScheme } from './ahead/usual-scheme.ts';
import { EDGE_DEFAULTS, EdgeContext, type EdgeDependencies, type EdgeSettings } from './cache/context.ts';
import { Lookup } from './cache/lookup.ts';
import type { RequestRecorder } from './cache/observation.ts';
import type { StoredResponse } from './cache/stored-response.ts';
import { sendError } from './delivery/errors.ts';
import { abortStalled } from './delivery/stalled-responses.ts';
import { backgroundRequest, commonFields, fieldsSelecting } from './fills/background.ts';
import type { FillRequest, Uncacheable } from './fills/fill.ts';
import { Fills } from './fills/fills.ts';
import { Server } from './fills/misses.ts';
import { SliceReader } from './fills/slice-reader.ts';
import { type ListenerGroup, Listeners } from './listeners/listeners.ts';
import { MemoryHits, type OnServed } from './memory-hits.ts';
import { type HttpRequest, type HttpResponse, hasBody, hostOf, onHead } from './messages/messages.ts';
import { forwardUnsafe } from './proxy/proxy.ts';

/** Maximum number of aborted responses that are named in the log. */
const CUT_LOGGED_MAX = 20;

/** Returns the requested resource, unless a front must not reuse the response for other requests. */
const sharedKey = ({ request, resolved }: ResolvedRequest): Key16 | undefined =>
  request.method !== 'GET' || request.hasAuthorization || resolved.signed || resolved.site.private
    ? undefined
    : resolved.key16;

/** The parts of an edge that serve its threads. */
export interface EdgeCore {
  readonly context: EdgeContext;
  readonly lookup: Lookup;
  readonly clients: Clients;
  readonly handle: Edge['handle'];
  readonly observe: OnServed;
}

/**
 * The HTTP edge: a shared cache (RFC 9111) in front of the sites' origins.
 *
 * @example
 * const edge = new Edge(edgeOptions(config, 'fra1'), { index, blobs, site, fill, origin, … });
 * await edge.listen('::', 8080);
 */
export class Edge {
  /** Tells probes why this PoP should get no new clients. */
  whyNotReady: () => string | undefined = () => undefined;
  recorder: RequestRecorder = { around: (_head, serve) => serve(), finished: () => undefined };
  /** Can be replaced by threads before the first address is opened. */
  listeners: ListenerGroup;
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;
  readonly #fills: Fills;
  readonly #refresher: Refresher;
  readonly #server: Server;
  readonly #clients: Clients;
  readonly #quotas: Quotas;
  readonly #admission: Admission;
  readonly #scheme = new UsualScheme();
  readonly #prefetcher: Prefetcher;
  readonly #used = new WeakSet<Replica>();
  readonly #hits: MemoryHits;
  /** Requests that were not served from memory, until their response has ended. */
  readonly #inProgress = new Set<Exchange>();
  #tlsPort: number | undefined;

  constructor(options: EdgeSettings, deps: EdgeDependencies) {
    const context = new EdgeContext({ ...EDGE_DEFAULTS, ...options }, deps);
    this.#context = context;
    this.#lookup = new Lookup(context);
    this.#fills = new Fills(context);
    this.#refresher = new Refresher(context, this.#fills);
    this.#server = new Server(context, this.#lookup, this.#fills);
    this.#prefetcher = new Prefetcher(context, this.#lookup, this.#refresher, this.#fills.cacheability);
    this.#clients = new Clients(deps.regionOf, context.options.trusted, deps.clientKey);
    this.#admission = new Admission(context, this.#lookup);
    this.#hits = new MemoryHits(context, this.#lookup, this.#clients, this.#observe);
    this.#quotas = new Quotas(context.options.quotas, deps);
    this.listeners = new Listeners(context.options, {
      clock: deps.clock,
      metrics: deps.metrics,
      memory: deps.memory,
      isFront: (address) => this.#clients.isFront(address),
      handle: this.handle,
      hit: this.#hits.find,
      refused: (code) => this.#countRefusal(code),
    });
    const { memory } = deps;
    memory?.onExhausted(() => abortStalled(this.#inProgress, memory.limit));
  }

  get core(): EdgeCore {
    const { handle } = this;
    return {
      context: this.#context,
      lookup: this.#lookup,
      clients: this.#clients,
      handle,
      observe: this.#observe,
    };
  }

  /** Adds one TCP listener. `tls` replaces the certificates of all listeners. Port 0 selects a free port. */
  async listen(host: string, port: number, tls?: EdgeTls): Promise<Endpoint> {
    const { plan } = this.listeners;
    const listeners = [...plan.listeners, { host, port, secure: tls !== undefined }];
    const bound = await this.listeners.apply({ listeners, tls: tls ?? plan.tls });
    this.servesOn(bound);
    return bound.at(-1) as Endpoint;
  }

  /** Reports the open listeners. They determine the port in redirects, and the scheme of the first copies. */
  servesOn(listeners: readonly ListenerSpec[]): void {
    const secure = listeners.filter((listener) => listener.secure);
    this.#tlsPort = secure.find((listener) => 'port' in listener)?.port;
    if (secure.length > 0) this.#scheme.count(true);
  }

  /** Asks the connected clients to reconnect, so that they query DNS again. Responses in progress continue. */
  retireConnections(): void {
    this.listeners.retire();
  }

  /** Returns the number of retired connections with a response in progress. */
  async unfinished(): Promise<number> {
    return this.listeners.unfinished();
  }

  /** Stops listening. Aborts and logs the responses that do not finish within `graceMs`. */
  async close(graceMs = 0): Promise<void> {
    const { log } = this.#context.deps;
    const onCut = (connections: number) => {
      // Queries may contain personal data.
      const resources = [...this.#inProgress]
        .slice(0, CUT_LOGGED_MAX)
        .map(({ resolved }) => resolved.key.split('?', 1)[0]);
      log.warn('responses were cut at shutdown: raise http.grace, or drain first', {
        connections,
        resources,
      });
    };
    if (this.#inProgress.size > 0)
      log.info('waiting for responses to finish', { responses: this.#inProgress.size, graceMs });
    this.#refresher.close();
    this.#prefetcher.close();
    await this.listeners.close(graceMs, onCut);
    await this.#fills.stored();
  }

  /**
   * Fetches a resource into the store without a client, from other PoPs or the origin, collapsed with client requests
   * for it. Returns `undefined` unless the response can be reused. Throws if the origin fails.
   */
  async copy(
    site: Site,
    name: Pick<Resolved, 'key' | 'key16'>,
    options: CopyOptions,
  ): Promise<Replica | undefined> {
    const { source, pace, bytes = 0, fields = [] } = options;
    if (!options.isAnnounced && !this.#context.options.makesOwnRequests) return undefined;
    const how = { source, pace, askPeers: true };
    const slice = sliceOf(name.key);
    if (slice) return this.#readerOf(site, slice.file, how)?.store(slice.index);
    if (!options.isAnnounced && this.#fills.cacheability.isFutile(name)) return undefined;
    const { index, demand } = this.#context.deps;
    const replicas = await index.load(name.key16);
    const selecting = new Map([...commonFields(site.httpsRedirect || this.#scheme.isHttps), ...fields]);
    const request = backgroundRequest(this.#context.via, site, name, [...selecting]);
    // After a soft purge, revalidation avoids downloading the body again.
    const held = this.#lookup.select(request.resolved, request.lines, replicas)?.stored;
    // Demand for a sliced file has the size of its head. Any other file of that size costs one more request.
    const wantsHead = held?.file !== undefined || bytes === STORED_HEAD_BYTES;
    const replica = await this.#fills.complete({
      ...request,
      ...how,
      stored: held,
      // A copy may be too early, or lack a header that clients send. Its error or redirect must not reach them.
      requiredStatus: 200,
      ...(wantsHead && { extent: 'head' }),
    });
    const stored = replica && this.#context.stored(replica, site);
    // Clients would wait for the origin all the same.
    if (!stored || (stored.lifetimeMs === 0 && !options.isAnnounced)) return undefined;
    const { file } = stored;
    if (file && bytes > stored.replica.size)
      await this.#readerOf(site, file, how)?.copy(Math.min(bytes, file.size));
    this.#prefetcher.fetched(request.resolved, stored.replica);
    this.#refresher.watch(stored, demand.now());
    return replica;
  }

  /** Stores a slice for a peer. Throws if the origin fails. */
  async sliceOnBehalf(
    site: Site,
    slice: Slice,
    requester: Requester,
    isCopy: boolean,
  ): Promise<Replica | undefined> {
    return this.#readerOf(site, slice.file, { source: 'client', askPeers: false, requester }, !isCopy)?.store(
      slice.index,
    );
  }

  /** See `Fills.finish`. */
  finishFills(key16: Key16, peer: Requester): Promise<void> {
    return this.#fills.finish(key16, peer);
  }

  /** Returns the caching metadata of a replica, as requests use it. */
  parse(replica: Replica): StoredResponse {
    return this.#context.stored(replica);
  }

  /** Returns a reader without a client, or `undefined` if only a client can select the variant. */
  #readerOf(
    site: Site,
    file: SlicedFile,
    how: Pick<FillRequest, 'source' | 'askPeers'> & Partial<FillRequest>,
    isAwaited = false,
  ): SliceReader | undefined {
    const fields = fieldsSelecting(file.variant);
    if (!fields) return undefined;
    const name = { key: file.key, key16: key16Of(file.key, site.secret) };
    const request = { ...backgroundRequest(this.#context.via, site, name, fields, isAwaited), ...how };
    return new SliceReader(this.#context, this.#fills, file, { ...request, stored: undefined, isBulk: true });
  }

  /** See `Refresher.refreshOnBehalf`. */
  refreshOnBehalf(site: Site, name: VariantName): Promise<Replica | undefined> {
    return this.#refresher.refreshOnBehalf(site, name);
  }

  /** Returns why the last response for a resource could not be stored, if so. */
  whyUncacheable(key16: Key16): Uncacheable | undefined {
    return this.#fills.cacheability.whyUncacheable(key16);
  }

  /** Serves one request from any kind of connection. Calls `onHit` before it sends a response from memory. */
  readonly handle = (
    message: HttpRequest,
    response: HttpResponse,
    onHit?: (requested: ResolvedRequest) => void,
  ): void => {
    if (message.url?.startsWith(HEALTH_PATH) && answerProbe(message, response, this.whyNotReady)) return;
    if (message.url === '*' && message.method === 'OPTIONS') {
      // This asks about the server, not about a resource (RFC 9110 §9.3.7). Load balancers use it as a check.
      response.writeHead(200, ['content-length', '0']).end();
      return;
    }
    const sender = this.#clients.senderOf(message);
    const lender = sender.isFront ? this.#context.deps.lender : undefined;
    if (lender?.answerTest(message, response)) return;
    let requested: ResolvedRequest;
    try {
      requested = this.#admission.admit(message, sender);
    } catch (error) {
      this.#refuse(message, response, error);
      return;
    }
    const client = this.#clients.behind(sender, message.rawHeaders);
    if (response.isQueued && !this.#quotas.hasRoomAhead(client, this.#context.options.originConnections)) {
      response.once('drain', () => this.handle(message, response, onHit));
      return;
    }
    const loan = lender?.lend(message, response, sharedKey(requested));
    const hit = !loan && !message.upgrade && !hasBody(message) && this.#hits.take(client, requested);
    if (hit) {
      onHit?.(requested);
      response.writeHead(hit.status, [...hit.fields]).end(hit.body);
      return;
    }
    const startedAt = this.#context.deps.clock.monotonic();
    this.recorder
      .around(message, () =>
        this.#serveWithinQuota(client, { ...requested, client, message, response, loan }, startedAt),
      )
      .catch((error) =>
        this.#quotas.refuse(codeOf(error), () => this.#refuse(message, response, error, startedAt)),
      );
  };

  async #serveWithinQuota(
    client: Client,
    received: Omit<Exchange, 'permit' | 'usedSlice'>,
    startedAt: number,
  ): Promise<void> {
    const { raw, target } = received.request;
    this.#context.limits.head.record(raw.reduce((sum, { length }) => sum + length, target.length));
    const permit = this.#quotas.admit(client);
    const usedSlice = ({ key, key16, site, signed, hasQuery }: Resolved, size: number, isReusable: boolean) =>
      this.#context.deps.observeSlice?.({
        key,
        key16,
        site,
        size,
        region: client.region,
        clientPrefixHash: client.prefixHash,
        // The request for the file counts all bytes.
        bytes: 0,
        at: this.#context.deps.demand.now(),
        query: hasQuery,
        shareable: isReusable && !received.request.hasAuthorization && !signed,
      });
    const exchange = { ...received, permit, usedSlice };
    exchange.response.on('close', permit.abandon);
    this.#inProgress.add(exchange);
    try {
      if (permit.turn) {
        await permit.turn;
        if (permit.signal.aborted) return;
      }
      await this.#serve(client, exchange, startedAt);
    } finally {
      this.#inProgress.delete(exchange);
      exchange.response.off('close', permit.abandon);
      permit.release();
      exchange.loan?.end();
    }
  }

  async #serve(client: Client, exchange: Exchange, startedAt: number): Promise<void> {
    const at = this.#context.deps.demand.now();
    const { method } = exchange.request;
    let waitMs: number | undefined;
    onHead(exchange.response, () => {
      waitMs = this.#context.deps.clock.monotonic() - startedAt;
    });
    const isRead = (method === 'GET' || method === 'HEAD') && !exchange.message.upgrade;
    const bypass = isRead ? this.#whyBypassed(exchange) : undefined;
    const served =
      isRead && !bypass
        ? await this.#server.respond(exchange)
        : await forwardUnsafe(
            this.#context,
            this.#lookup,
            this.#fills,
            exchange,
            bypass && `fwd=bypass; detail=${bypass}`,
          );
    this.#observe(client, exchange, at, startedAt, { ...served, waitMs });
  }

  #whyBypassed({ message, resolved }: Exchange): string | undefined {
    // DNS sends no clients to a PoP that may not store the site, but those that arrive are still served.
    if (!siteAllows(resolved.site, this.#context.options.name)) return 'not-allowed';
    // A body is not part of the key, but could change the response.
    return hasBody(message) ? 'body' : undefined;
  }

  readonly #observe: OnServed = (client, requested, at, startedAt, served) => {
    const durationMs = this.#context.deps.clock.monotonic() - startedAt;
    this.#scheme.count(requested.request.secure, served.count);
    if (this.#context.options.makesOwnRequests) this.#prefetcher.served(client, requested, at, served);
    const { request, resolved } = requested;
    const replica = served.used?.replica;
    let mirrored = false;
    if (replica && served.hit !== 'revalidated' && replica.source !== 'client' && !this.#used.has(replica)) {
      // A replica becomes a new object each time that it is read from disk.
      mirrored = this.#context.deps.isUnusedCopy?.(replica.key16) ?? true;
      this.#used.add(replica);
    }
    const shareable = served.isReusable && !request.hasAuthorization && !resolved.signed;
    const askedOrigin =
      served.hit === 'revalidated' ||
      served.hit === 'pass' ||
      (served.hit === 'miss' && served.isCollapsed === false);
    if (shareable && served.used) this.#refresher.watch(served.used, at);
    this.#context.deps.observe({
      key16: resolved.key16,
      key: resolved.key,
      site: resolved.site,
      region: client.region,
      clientPrefixHash: client.prefixHash,
      bytes: served.bytes,
      size: served.size,
      status: served.status,
      hit: served.hit,
      mirrored,
      askedOrigin,
      at,
      waitMs: served.waitMs ?? durationMs,
      shareable,
      query: resolved.hasQuery,
      count: served.count,
    });
    const { status, bytes, hit: cache, count } = served;
    const site = resolved.site.id;
    this.recorder.finished({
      head: request.head,
      client,
      site,
      status,
      bytes,
      cache,
      durationMs,
      mirrored,
      count,
    });
  };

  #countRefusal(code: ErrorCode): void {
    if (code === 'HTTP_TOO_LARGE') this.#context.limits.head.reject();
    if (code !== 'CANCELLED') this.#context.deps.metrics.count('edge_refused_total', { code });
  }

  #refuse(message: HttpRequest, response: HttpResponse, error: unknown, startedAt?: number): void {
    const failure = coded(error);
    const { deps, pop } = this.#context;
    this.#countRefusal(failure.code);
    if (failure.code === 'INTERNAL')
      deps.log.error('request failed', { reason: failure.stack ?? failure.message });
    const { status } = failure.data;
    // An unread body would be parsed as the next request.
    if (!message.complete && !message.readableEnded && message.httpVersionMajor === 1)
      response.shouldKeepAlive = false;
    try {
      const client = this.#clients.behind(this.#clients.senderOf(message), message.rawHeaders);
      const sent =
        failure.code === 'HTTP_INSECURE'
          ? redirectToHttps(response, failure, this.#tlsPort)
          : sendError(response, failure, pop, undefined, typeof status === 'number' ? status : undefined);
      const site = deps.site(hostName(hostOf(message).toLowerCase()))?.id;
      const durationMs = startedAt === undefined ? 0 : deps.clock.monotonic() - startedAt;
      this.recorder.finished({
        ...sent,
        head: message,
        client,
        site,
        cache: 'none',
        durationMs,
        mirrored: false,
      });
    } catch {
      // The failed attempt left the response in a state in which no head can be written.
      response.destroy();
    }
  }
}
