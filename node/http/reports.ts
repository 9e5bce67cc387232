import { RequestSample } from '../../protocol/admin/canary/sample.ts';
import { NO_SITE, ResponseCounts } from '../../protocol/admin/monitoring/response-counts.ts';
import { Shortages } from '../../protocol/admin/monitoring/shortages.ts';
import type { Waited } from '../../protocol/admin/monitoring/waited.ts';
import { KnownUrls } from '../../protocol/admin/rehearsal/known-urls.ts';
import type { ErrorCode } from '../../protocol/core/errors.ts';
import { isRefusal } from '../../protocol/core/origin-statuses.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import { STORED_HEAD_BYTES, WHOLE_BYTES_MAX } from '../../protocol/core/slices.ts';
import { hostName } from '../../protocol/sites/key.ts';
import { hasWatches } from '../../protocol/sites/watching.ts';
import type { Refusal } from './admission/admission.ts';
import type { EdgeContext } from './cache/context.ts';
import type { OnServed, RequestRecorder } from './cache/observation.ts';
import type { Reply, Sent } from './cache/reply.ts';
import { isFromStore } from './cache/source.ts';
import type { Checks } from './checks/checks.ts';
import type { ClientChannel } from './delivery/delivery.ts';
import type { OpenExchange } from './exchanges.ts';
import type { PullBudget } from './fills/pull-budget.ts';
import { hostOf } from './messages/messages.ts';
import type { Prefetcher } from './prefetch/prefetcher.ts';
import type { Refresher } from './prefetch/refresher.ts';
import type { UsualScheme } from './prefetch/usual-scheme.ts';
import { firstOf } from './semantics/fields.ts';
import { parseContentRange } from './semantics/ranges.ts';
import { preferredValidator } from './semantics/validators.ts';
import { SeenRequests } from './tap/sinks.ts';
import { RequestTap } from './tap/tap.ts';
import { type WatchedReply, withWaitRecorded } from './waits.ts';
import { SiteObserver } from './witness.ts';

/** The parts that work ahead of requests, and learn from them. */
export interface RequestObservers {
  readonly prefetcher: Prefetcher;
  readonly refresher: Refresher;
  readonly scheme: UsualScheme;
  readonly pulls: PullBudget;
}

/** Passes the source of each reply on: to the demand, the access log, the metrics, and the work ahead. */
export class Reports {
  recorder: RequestRecorder = { around: (_head, _startedAt, serve) => serve(), finished: () => undefined };
  readonly responses = new ResponseCounts();
  readonly shortages = new Shortages();
  readonly sample = new RequestSample();
  readonly knownUrls = new KnownUrls();
  readonly witness: SiteObserver;
  readonly seen: SeenRequests;
  readonly #tap: RequestTap;
  readonly #context: EdgeContext;
  readonly #ahead: RequestObservers;
  readonly #checks: Checks;
  readonly #used = new WeakSet<Replica>();

  constructor(context: EdgeContext, ahead: RequestObservers, checks: Checks) {
    this.#checks = checks;
    this.#context = context;
    this.#ahead = ahead;
    this.seen = new SeenRequests(!context.options.hidesAddresses);
    this.#tap = new RequestTap(this.seen, context.deps.clock, () => context.deps.random.float());
    this.witness = new SiteObserver(context.deps.clock);
  }

  /**
   * Returns the reply to deliver. Prefetching, advice and shadow mode read the bodies of some, which are gone after the delivery.
   */
  watched(exchange: OpenExchange, chosen: Reply): WatchedReply {
    const reply = this.#context.options.makesBackgroundRequests
      ? this.#ahead.prefetcher.sending(exchange, exchange.at, chosen)
      : chosen;
    this.#context.noticeSidecar(exchange.resolved, { status: reply.status, headers: reply.fields });
    this.witness.received(reply, this.#context.deps.clock.monotonic());
    return withWaitRecorded(
      this.#context,
      exchange,
      this.#checks.watched(exchange, reply, exchange.startedAt),
    );
  }

  /** Reports a reply that has been delivered. */
  delivered(exchange: OpenExchange, reply: Reply, sent: Sent): void {
    const { client, at, startedAt } = exchange;
    const { status, bytes, headAt } = sent;
    this.served(client, exchange, at, startedAt, {
      status,
      bytes,
      size: reply.size?.() ?? sizeOf(reply) ?? bytes,
      source: sent.brokenBy ? { ...reply.source, brokenBy: sent.brokenBy } : reply.source,
      fields: reply.fields,
      content: reply.content?.(sent),
      waitMs: headAt === undefined ? undefined : headAt - startedAt,
      waited: exchange.stopwatch.read(),
    });
    this.#context.threads?.delivered(exchange, reply.source, bytes);
  }

  readonly served: OnServed = (client, requested, at, startedAt, served) => {
    const { deps, options } = this.#context;
    const { prefetcher, refresher, scheme } = this.#ahead;
    const { request, resolved } = requested;
    const { status, bytes, source, waited, count, weight, rule = source.action?.rule.name } = served;
    const { kind, stored } = source;
    const now = deps.clock.monotonic();
    const durationMs = now - startedAt;
    const waitMs = served.waitMs ?? durationMs;
    this.responses.add(resolved.site.id, status, isFromStore(kind), bytes, waitMs, count);
    if (waited) this.#countWaits(resolved.site.id, waited, count);
    if (kind === 'revalidated') this.responses.countRevalidation(resolved.site.id);
    // Skip the tap for a request with a weight: it comes from an HTTP thread, whose own tap has seen it.
    if (weight === undefined) this.#tap.served(client, requested, served, waitMs, now);
    if (kind === 'hit') this.#checks.spots.countHits(resolved, count ?? 1);
    const isCacheable = kind === 'hit' || kind === 'stale' || source.isReusable === true;
    if (!isCacheable) this.sample.countUncacheable(resolved.site.id, count);
    const shareable = source.isReusable === true && !request.hasAuthorization && !resolved.signed;
    // Keep the sampling decision of an HTTP thread, if one has served the request.
    const sampled = served.sampled ?? this.sample.weigh(now);
    if (sampled > 0 && !this.sample.isPaused) {
      const { method, host, target, secure, head } = request;
      const outcome = { status: kind === 'none' ? 0 : status, isCacheable, weight: sampled };
      const kept = {
        method,
        host,
        target,
        secure,
        address: client.address,
        raw: head.rawHeaders,
        ...outcome,
      };
      this.sample.keep(kept);
      this.knownUrls.keep(resolved.site.id, kept, shareable ? resolved.path : undefined, served.fields);
    }
    this.witness.served(client, requested, served, now);
    const replica = kind !== 'revalidated' && stored && this.#isFirstUse(stored.replica) && stored.replica;
    // Confirm the first use by key, because `#isFirstUse` sees a new object each time a replica is read from disk.
    const mirrored = !!replica && (this.#context.deps.isUnusedReplica?.(replica.key16) ?? true);
    const preloaded = !!replica && this.#context.deps.isPreloaded?.(replica) === true;
    this.recorder.finished({
      head: request.head,
      client,
      site: resolved.site.id,
      status,
      bytes,
      cache: kind,
      rules: rule === undefined ? resolved.effectiveRules.names : [rule],
      durationMs,
      waited,
      mirrored,
      count,
    });
    // A fixed response is no demand for a resource.
    if (kind === 'none') return;
    scheme.count(request.secure, count);
    if (options.makesBackgroundRequests) prefetcher.served(requested, at, served);
    this.#ahead.pulls.served(requested, served);
    if (hasWatches(resolved.site)) deps.watch?.(requested, served);
    if (shareable && !isRefusal(status) && weight !== 0) this.#context.repeated.count(requested, stored, at);
    // Read the cookies only now and then. Doing so for each hit would cost a tenth of its time.
    if (stored && (!stored.readers || at >= stored.watchedUntil)) stored.readBy(request);
    if (shareable && stored) refresher.watch(stored, at);
    deps.observe({
      key16: resolved.key16,
      key: resolved.key,
      site: resolved.site,
      region: client.region,
      clientPrefixHash: client.prefixHash,
      clientAddress: client.address,
      bytes,
      size: served.size,
      status,
      hit: kind,
      preloaded,
      mirrored,
      askedOrigin:
        kind === 'revalidated' || kind === 'pass' || (kind === 'miss' && source.isCollapsed === false),
      at,
      waitMs,
      durationMs,
      shareable,
      query: resolved.hasQuery,
      count,
      weight,
    });
  };

  /** Reports a refused request. `sent` is absent if not even the error could be sent. */
  refused(
    { client, error }: Refusal,
    { message: head, stopwatch }: ClientChannel,
    sent: Sent | undefined,
  ): void {
    const { deps } = this.#context;
    this.countRefusal(error.code);
    if (error.code === 'INTERNAL') deps.log.error('request failed', { reason: error.stack ?? error.message });
    if (!sent) return;
    const host = hostName(hostOf(head).toLowerCase());
    const site = deps.site(host)?.id;
    const durationMs = deps.clock.monotonic() - stopwatch.startedAt;
    const waited = stopwatch.read();
    if (waited) this.#countWaits(site ?? NO_SITE, waited);
    this.responses.add(site ?? NO_SITE, sent.status, false, sent.bytes, durationMs);
    this.sample.countUncacheable(site ?? NO_SITE);
    const weight = this.sample.weigh(deps.clock.monotonic());
    if (weight > 0) {
      const { method = '', url: target = '', rawHeaders: raw, socket } = head;
      const request = { method, host: hostOf(head), target, secure: socket.encrypted === true, raw };
      // Record a 421 or a status below 400 as unknown. A replay of the sample shows whether the charter causes it.
      const status = sent.status === 421 || sent.status < 400 ? 0 : sent.status;
      this.sample.keep({ ...request, address: client.address, status, isCacheable: false, weight });
    }
    // Hide the path of an unknown host, which may belong to a site that has just left the charter.
    const path = site === undefined ? '' : (head.url ?? '').replace(/^\w+:\/\/[^/?]*/, '');
    this.#tap.add(
      {
        site: site ?? NO_SITE,
        address: client.address,
        method: head.method ?? '',
        url: host.slice(host.lastIndexOf('@') + 1) + path,
        head,
        served: { ...sent, source: { kind: 'none', error: error.code }, waited },
        waitMs: durationMs,
      },
      deps.clock.monotonic(),
    );
    if (site === undefined) this.witness.misdirected(host);
    else this.witness.refused(client, site, head, { status: sent.status, code: error.code });
    this.recorder.finished({
      head,
      client,
      site,
      status: sent.status,
      bytes: sent.bytes,
      cache: 'none',
      durationMs,
      waited,
      mirrored: false,
    });
  }

  readonly countRefusal = (code: ErrorCode): void => {
    if (code === 'HTTP_TOO_LARGE') this.#context.limits.head.reject();
    if (code !== 'CANCELLED') this.#context.deps.metrics.count('edge_refused_total', { code });
  };

  #countWaits(site: string, waited: Waited, times = 1): void {
    this.responses.addWaits(site, waited, times);
    this.shortages.add(waited, times, this.#context.deps.clock.monotonic());
  }

  #isFirstUse(replica: Replica): boolean {
    if (replica.source === 'client' || this.#used.has(replica)) return false;
    this.#used.add(replica);
    return true;
  }
}

/**
 * With the size of a range, a large resource would look cheap to replicate. But a range of a file that gets sliced is demand
 * only for its head. With the size of the file, one small read would replicate all of it.
 */
function sizeOf({ body, fields }: Reply): number | undefined {
  if (body.size !== undefined) return body.size;
  const size = parseContentRange(firstOf(fields, 'content-range'))?.size;
  const isSliced = (size ?? 0) > WHOLE_BYTES_MAX && preferredValidator(fields)?.startsWith('W/') === false;
  return isSliced ? STORED_HEAD_BYTES : size;
}
