import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { isFailure } from '../../../protocol/core/origin-statuses.ts';
import { SLICE_BYTES } from '../../../protocol/core/slices.ts';
import { originsOf } from '../../../protocol/sites/origins.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeRequest } from '../admission/request.ts';
import type { Cache, Found } from '../cache/cache.ts';
import type { EdgeContext } from '../cache/context.ts';
import { type Lookup, reuseOf, type Selected } from '../cache/lookup.ts';
import { orElse, type Reply } from '../cache/reply.ts';
import type { Forwarded } from '../cache/source.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { failureReply } from '../delivery/errors.ts';
import { forwardRead } from '../proxy/reads.ts';
import { endToEnd } from '../semantics/fields.ts';
import { isEventStream } from '../semantics/media-types.ts';
import { isRegistryManifest, namedHashOf } from '../semantics/named-content.ts';
import { NARROWING } from '../semantics/request-fields.ts';
import { ifRangeMatches, preferredValidator } from '../semantics/validators.ts';
import { unknownPartOf } from '../semantics/variants.ts';
import { Fill, type FillRequest, withoutCookies } from './fill.ts';
import { fillFor, isSolitary } from './fill-request.ts';
import type { Fills } from './fills.ts';
import { Growth } from './growth.ts';
import { type Miss, Outcomes } from './outcomes.ts';
import { clientRequest, detached, unchangedRequest } from './requests.ts';
import type { Way } from './stripping.ts';

// The path of a miss. To get a response for everyone, a cache removes a request's conditions, and lets it wait for
// other requests. But only the response shows whether it can be shared. So a miss is a loop of attempts. Each attempt
// shapes the upstream request, starts or joins a fill, and lets `outcomes.ts` decide whether this client may use the
// result.
//
// A German client joins the fill of an English one, and the response has `Vary: Accept-Language`. Its first attempt
// ends without a reply. The second collapses only with other German requests. `Miss` carries the state between
// attempts.
//
// - After `ATTEMPTS_MAX` attempts, the request is proxied.
// - A request that must not be reshaped, such as one for an event stream, is proxied at once (`canFill`).
// - A request that keeps unkeyed cookies never carries the validator of a stored response. Two users' files may have
//   the same validator, so a 304 would prove nothing.
// - Joining a fill is free. Only starting one counts against the miss rate of the client's network.

/** Maximum number of fills that a request tries before it is proxied. */
const ATTEMPTS_MAX = 3;
const VIDEO_PATH = /\.(?:mp4|m4v|mov|webm|mkv|ogv)$/i;

/** Finds the reply to a GET or HEAD that the store cannot answer: from peers or the origin, shared with other requests. */
export class Misses {
  readonly growth: Growth;
  readonly #context: EdgeContext;
  readonly #cache: Cache;
  readonly #lookup: Lookup;
  readonly #fills: Fills;
  readonly #outcomes: Outcomes;
  /** The first of each list of hanging origins that is being tested. */
  readonly #tested = new Set<string>();

  constructor(context: EdgeContext, cache: Cache, lookup: Lookup, fills: Fills) {
    this.#context = context;
    this.#cache = cache;
    this.#lookup = lookup;
    this.#fills = fills;
    this.#outcomes = new Outcomes(context, cache, fills);
    this.growth = new Growth(context, {
      find: (exchange) => this.#afterDelay(exchange),
      check: (exchange, stored) => this.#pastEnd(exchange, stored),
    });
  }

  /** `isDelayed` is set once the request has waited for the miss rate of its network. Throws `HTTP_*` or `ORIGIN_*`. */
  async fetch(exchange: Exchange, { why, stale }: Found, isDelayed = false): Promise<Reply> {
    const { request } = exchange;
    if (request.directives.has('only-if-cached')) {
      const error = new PresageError(
        'ORIGIN_TIMEOUT',
        'no stored response matches this only-if-cached request',
      );
      return failureReply(error, this.#context.pop, 'request', 'only-if-cached');
    }
    const meanwhile = stale && this.#whileOriginHangs(exchange, stale);
    if (meanwhile) return orElse(meanwhile, () => this.fetch(exchange, { why }, isDelayed));
    if (!canFill(request, stale)) return this.#forward(exchange, why, stale?.stored);
    return this.#try({ exchange, why, stale, isDelayed, attempts: 0, askPeers: true, uncollapsed: false });
  }

  /** Revalidates a stale response in the background. Never rejects. */
  async revalidate(exchange: Exchange, stale: Selected): Promise<void> {
    // The client has got the response for requests without cookies, so that is the one to renew.
    const outgoing = withoutCookies(clientRequest(this.#context, exchange), stale.stored.names);
    const details = { stored: stale.stored, staleIfError: this.#context.stalePolicy.allows(stale.stored) };
    // The origin client counts failures, and the next request tries again.
    await this.#fills.complete(fillFor('revalidation', detached(outgoing), details)).catch(() => undefined);
  }

  /** Revalidates a response with the client's own range. That costs the origin no more than the client would. */
  async #pastEnd(exchange: Exchange, stored: StoredResponse | undefined): Promise<Reply> {
    const stale = stored && { stored, validity: this.#context.deps.index.validity(stored.replica) };
    const why = 'partial';
    if (!canFill(exchange.request, undefined)) return this.#forward(exchange, why, undefined);
    const how = { isDelayed: true, isPastEnd: true, attempts: 0, askPeers: false, uncollapsed: false };
    return this.#try({ exchange, why, stale, ...how });
  }

  /** Serves a stale response at once if a fetch would probably time out. One request at a time tests the origin. */
  #whileOriginHangs(exchange: Exchange, stale: Selected): Reply | undefined {
    const { site, effectiveRules } = exchange.resolved;
    const origins = originsOf(site, effectiveRules.settings);
    const { deps, stalePolicy } = this.#context;
    if (
      deps.origin.conditionOf?.(origins) !== 'hanging' ||
      !stalePolicy.allows(stale.stored, exchange.request.lines)
    )
      return undefined;
    const [id = ''] = origins;
    if (!this.#tested.has(id)) {
      this.#tested.add(id);
      void this.revalidate(exchange, stale).then(() => this.#tested.delete(id));
    }
    return this.#outcomes.staleIfErrorReply(stale.stored, 'ORIGIN_TIMEOUT');
  }

  /** Proxies a request that cannot fill the store. A HEAD gets the stale response if the origin fails. */
  async #forward(exchange: Exchange, why: Forwarded, stored: StoredResponse | undefined): Promise<Reply> {
    if (!stored && exchange.request.mustRestore) exchange.request.restore();
    const forward = () => forwardRead(this.#context, exchange, { why }, stored);
    if (exchange.request.method !== 'HEAD' || !stored) return forward();
    const { stalePolicy } = this.#context;
    const { pauses } = this.#fills;
    const { key16 } = exchange.resolved;
    if (pauses.has(key16) && stalePolicy.allows(stored, exchange.request.lines))
      return this.#outcomes.staleIfErrorReply(stored, 'ORIGIN_UNREACHABLE', 429);
    return forward().then(
      (reply) => {
        pauses.observe(exchange.resolved, exchange.request.lines, {
          status: reply.status,
          headers: reply.fields,
        });
        return isFailure(reply.status) && stalePolicy.allows(stored, exchange.request.lines)
          ? this.#outcomes.staleIfErrorReply(stored, 'ORIGIN_UNREACHABLE', reply.status)
          : reply;
      },
      (error) => {
        const { code } = coded(error);
        if (!code.startsWith('ORIGIN_') || !stalePolicy.allows(stored, exchange.request.lines)) throw error;
        return this.#outcomes.staleIfErrorReply(stored, code);
      },
    );
  }

  /** Tries fills until the request can use one. It continues here if that reply fails before its first byte. */
  async #try(miss: Miss): Promise<Reply> {
    let reply = miss.attempts === 0 ? await this.#awaitEnding(miss) : undefined;
    while (!reply) reply = await this.#attempt(miss);
    if (!reply.fallback) return reply;
    const { stored } = reply.source;
    return orElse(reply, () => {
      if (stored) miss.stale = undefined;
      miss.attempts ||= 1;
      return this.#try(miss);
    });
  }

  /** Waits for a complete response that is being stored, if no fill could be shared. It may also provide a validator. */
  #awaitEnding(miss: Miss): Promise<Reply | undefined> | undefined {
    const { request, resolved } = miss.exchange;
    const ending = miss.stale ? undefined : this.#fills.ending(resolved.key16);
    if (!ending) return undefined;
    const isParticular =
      this.#fills.cacheability.skipsCollapsing({ resolved, lines: request.lines }) ||
      this.#fills.varyNamesOf(resolved.key16).length > 0 ||
      !request.directives.empty;
    if (!isParticular) return undefined;
    return ending.done.then(() => {
      miss.stale = this.#lookup.select(resolved, request.lines);
      const now = this.#context.deps.demand.now();
      if (!miss.stale || reuseOf(miss.stale, request, now) !== 'fresh') return undefined;
      return this.#cache.storedReply(miss.stale.stored, { kind: 'hit' }, now);
    });
  }

  /** Starts or joins one fill. Returns `undefined` if the request cannot use its outcome. */
  async #attempt(miss: Miss): Promise<Reply | undefined> {
    const { exchange, why } = miss;
    const { request, resolved, permit } = exchange;
    // The last attempt may have brought a stale response from a peer.
    const meanwhile = miss.attempts > 0 && miss.stale && this.#whileOriginHangs(exchange, miss.stale);
    if (meanwhile) return meanwhile;
    const isPassed = this.#fills.cacheability.isPassed({ resolved, lines: request.lines });
    const isNarrowed = request.conditional || request.range !== undefined;
    if ((isPassed && isNarrowed && !miss.stale) || miss.attempts >= ATTEMPTS_MAX)
      return this.#forward(exchange, why, undefined);
    miss.attempts += 1;
    const wanted = this.#fillFor(miss, await this.#wayOf(miss), isPassed);
    const delay =
      miss.isDelayed || miss.discarded || this.#fills.isRunning(wanted) ? undefined : permit.beforeFetch();
    if (delay) return delay.then(() => this.#afterDelay(exchange));
    if (permit.signal.aborted) throw permit.signal.reason;
    if (miss.overdue || !isSolitary(wanted))
      return this.#outcomes.replyOf(miss, wanted, this.#fills.join(wanted));
    const result = await this.#fills.fetchAlone(wanted);
    return result instanceof Fill
      ? this.#outcomes.replyOf(miss, wanted, { fill: result, leader: true })
      : this.#outcomes.replyWithoutFill(miss, wanted, result);
  }

  /** The response may have been stored in the meantime. */
  async #afterDelay(exchange: Exchange): Promise<Reply> {
    const found = await this.#cache.lookUp(exchange);
    if (!found.reply) return this.fetch(exchange, found, true);
    if (found.stale) void this.revalidate(exchange, found.stale);
    return orElse(found.reply, () => this.fetch(exchange, { why: found.why }, true));
  }

  async #wayOf({ exchange, stale, discarded, uncollapsed, isPastEnd }: Miss): Promise<Way> {
    if (discarded) return 'unchanged';
    const way = await this.#fills.stripping.wayOf(
      exchange,
      stale?.stored,
      this.#fills.varyNamesOf(exchange.resolved.key16),
    );
    return (uncollapsed || isPastEnd) && way !== 'keyed' ? 'alone' : way;
  }

  #fillFor(miss: Miss, way: Way, isPassed: boolean): FillRequest {
    const { exchange } = miss;
    const { request, resolved } = exchange;
    const { cacheability } = this.#fills;
    const stripped = typeof way === 'object' ? way : undefined;
    const isUnchanged = way === 'unchanged' || way === 'alone';
    const whole = (isUnchanged ? unchangedRequest : clientRequest)(this.#context, exchange);
    const outgoing = stripped ? withoutCookies(whole) : whole;
    // A 304 does not prove that this client would get the body that another one has got.
    const mayDiffer =
      isUnchanged || stripped?.expected || (request.hasAuthorization && miss.stale?.stored.lifetimeMs === 0);
    const stale = mayDiffer ? undefined : miss.stale;
    const isShared = !outgoing.uncollapsed;
    const unsliced = this.#outcomes.unsliced.get(resolved.key16);
    const growingSize = this.growth.growingSize(resolved.key16);
    // A file that keeps growing would be fetched whole again and again.
    const takesWhole = unsliced === 'fetch' && isShared && (growingSize ?? 0) <= SLICE_BYTES;
    const isFirstRange = request.range !== undefined && !stale && (!takesWhole || isUnchanged);
    // Skip peers if this exact URL was just uncacheable. They may have an older replica.
    const isWithdrawn = isPassed || cacheability.isPassed({ resolved, lines: () => [] });
    const isAlone =
      way === 'alone' ||
      miss.uncollapsed ||
      cacheability.skipsCollapsing(outgoing) ||
      (isFirstRange && unsliced === 'pass');
    const own = isAlone ? { ...outgoing, uncollapsed: true } : outgoing;
    const details = {
      stored: stale?.stored,
      staleIfError: this.#context.stalePolicy.allows(miss.stale?.stored, request.lines),
      skipsPeers:
        !miss.askPeers ||
        !isShared ||
        !!miss.stale ||
        !!miss.discarded ||
        miss.uncollapsed ||
        !!growingSize ||
        isWithdrawn,
      interim: exchange.interim,
      stripped,
      isAfterRefusal: miss.discarded === 'refused',
    };
    if (request.method === 'HEAD') return fillFor('resolution', own, details);
    const isNarrowed = request.conditional || request.range !== undefined;
    const ownRange = isNarrowed ? endToEnd(request.raw).filter(([name]) => NARROWING.has(name)) : [];
    if (!isFirstRange && !miss.isPastEnd) {
      // Conditions are removed only to get a response for the store. A poll may use them as its position.
      const isForStore = !isUnchanged && (stale || stripped || !cacheability.wasNotReusable(resolved.key16));
      if (isForStore || !request.conditional || request.range !== undefined)
        return fillFor('client', own, details);
      return fillFor(
        'client',
        { ...own, headers: [...own.headers, ...ownRange], uncollapsed: true },
        details,
      );
    }
    if (miss.isPastEnd) {
      const stored =
        !request.conditional && stale && showsEachChange(stale.stored) ? stale.stored : undefined;
      return fillFor('growth', own, { ...details, stored, ownRange });
    }
    // The client's own range is safer, because the origin may answer only once.
    const mayBeUncacheable =
      cacheability.whyUncacheable(resolved.key16) || !cacheability.resemblesShareable(resolved);
    // With the open range of a player, the origin would fill all buffers for it.
    const opensVideo =
      !isUnchanged &&
      opensRuledVideo(exchange) &&
      miss.attempts === 1 &&
      !own.uncollapsed &&
      !mayBeUncacheable;
    return fillFor('range', own, opensVideo ? details : { ...details, ownRange });
  }
}

/** Whether the validator of a response changes whenever its file does. Last-Modified misses a change within its second. */
function showsEachChange({ headers, bornAt }: StoredResponse): boolean {
  const validator = preferredValidator(headers) ?? '';
  return validator.endsWith('"') || ifRangeMatches(validator, headers, bornAt);
}

/**
 * Whether a request may be turned into one for the whole response. An event stream must not wait for another subscriber,
 * a signature may cover conditions and ranges, and only the origin can tell whether If-Match holds for a personal response.
 */
function canFill(request: EdgeRequest, stale: Selected | undefined): boolean {
  const { method, lines, hasAuthorization, conditional, conditions, range } = request;
  if (method === 'HEAD' && !resolvesTag(request)) return false;
  if (isEventStream(lines('accept')[0]) || request.signsNarrowing) return false;
  // The first range of a file reaches the origin with its conditions.
  if (range !== undefined && !stale) return true;
  if (hasAuthorization) return !conditional && range === undefined;
  return (
    stale !== undefined || (conditions.ifMatch === undefined && conditions.ifUnmodifiedSince === undefined)
  );
}

/** Whether a request that identifies no client asks for the rest of a video to which a rule gives a lifetime. */
function opensRuledVideo({ request, resolved }: Exchange): boolean {
  const { range = '', conditional, conditions, needsForwardAuth, lines, raw } = request;
  const isRuled =
    VIDEO_PATH.test(resolved.verbatim) && (resolved.effectiveRules.settings.lifetime?.[200] ?? 0) > 0;
  if (!isRuled || !/^bytes=\d+-$/.test(range) || conditional || conditions.ifRange !== undefined)
    return false;
  const hasCookie = endToEnd(raw).some(([name]) => name === 'cookie');
  return !hasCookie && !needsForwardAuth && !resolved.hasQuery && unknownPartOf(lines) === '';
}

/** Clients of a registry resolve tags with HEAD, and often need no GET afterwards. */
const resolvesTag = ({ resolved, range }: EdgeRequest): boolean =>
  resolved !== undefined && range === undefined && isRegistryManifest(resolved) && !namedHashOf(resolved.key);
