import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Key16, SiteId } from '../../../protocol/ids.ts';
import { exceeds } from '../../../protocol/ports/metrics.ts';
import { commonVariant } from '../../../protocol/replica.ts';
import type { EdgeRequest, Exchange } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { type Lookup, reuseOf, type Selected } from '../cache/lookup.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { sendError } from '../delivery/errors.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { forwardRange, passRange } from '../proxy/reads.ts';
import { endToEnd, type Fields } from '../semantics/fields.ts';
import { isEventStream } from '../semantics/media-types.ts';
import { parseRanges, rangeIn } from '../semantics/ranges.ts';
import { NARROWING } from '../semantics/request-fields.ts';
import { variantFor } from '../semantics/variants.ts';
import { variantOf } from '../semantics/vary.ts';
import { clientFill } from './client-fill.ts';
import type { Fill, FillRequest, Outcome, Streaming } from './fill.ts';
import type { Fills } from './fills.ts';
import { Sender } from './replies.ts';
import { WINDOW_BYTES } from './streaming-body.ts';

/** Maximum distance of a range from the bytes that a fill has received. Ranges further ahead are fetched separately. */
const AHEAD_MAX_BYTES = 4 * 1024 * 1024;
/** Maximum number of fills that a request tries before it is proxied. */
const ATTEMPTS_MAX = 3;
/** Maximum number of resources that are remembered because they could not be sliced. */
const UNSLICED_MAX = 16_384;

/** A request that needs a fetch or a revalidation. */
interface Miss extends Exchange {
  /** Reason for `fwd` in Cache-Status (RFC 9211 §2.2). */
  readonly why: string;
  /** Whether the request has already waited for the miss rate of its network. */
  readonly isDelayed: boolean;
  /** The stored response to revalidate. */
  selected: Selected | undefined;
  /** Whether other PoPs may have a matching response. */
  askPeers: boolean;
  /** Whether the request needs its own fetch, because the shared response is too old for it. */
  uncollapsed: boolean;
}

/** A fill and its state at the time when a request started or joined it. */
interface Filled {
  readonly fill: Fill;
  readonly leader: boolean;
  /** Whether the complete response had already arrived. */
  readonly whole: boolean;
  /** Whether the response head had already arrived. */
  readonly late: boolean;
  readonly wanted: FillRequest;
  /** Whether the request is for a range of an unknown file, which the origin gets unchanged. */
  readonly isFirstRange: boolean;
  /** Whether the stored response may be served if the origin fails. */
  readonly staleIfError: boolean;
}

/** Serves GET and HEAD requests: from the store if possible, otherwise from peers or the origin. */
export class Server {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;
  readonly #fills: Fills;
  readonly #sender: Sender;
  /** What to do with the next range of a file that was not sliced: fetch all of it, or pass the range on at once. */
  readonly #unsliced = new BoundedMap<Key16, 'fetch' | 'pass'>(UNSLICED_MAX);
  /** Sites whose hanging origin is being tested. */
  readonly #tested = new Set<SiteId>();

  constructor(context: EdgeContext, lookup: Lookup, fills: Fills) {
    this.#context = context;
    this.#lookup = lookup;
    this.#fills = fills;
    this.#sender = new Sender(context, fills);
  }

  async respond(exchange: Exchange, isDelayed = false): Promise<Served> {
    const { deps, pop } = this.#context;
    const { request, response, resolved } = exchange;
    // `send` enforces this limit.
    if (request.range) exceeds(this.#context.limits.ranges, request.range.split(',').length);
    const replicas = await deps.index.load(resolved.key16);
    const now = deps.demand.now();
    let selected = this.#lookup.select(resolved, request.lines, replicas);
    if (!selected?.stored.fresh(now)) {
      const other = this.#lookup.selectEquivalent(resolved, request.lines, now);
      if (other && reuseOf(other, request, now) === 'fresh') selected = other;
    }
    const use = selected && reuseOf(selected, request, now);
    if (selected && use !== 'revalidate') {
      if (use === 'while-revalidating') void this.#refresh(exchange, selected);
      const fresh = selected.stored.fresh(now);
      const status = fresh ? 'hit' : 'hit; detail=stale';
      const sent = await this.#sender.sendStored(
        exchange,
        selected.stored,
        now,
        status,
        fresh ? 'hit' : 'stale',
      );
      if (sent) return sent;
      selected = undefined;
    }
    const partial = !selected && request.range && (await this.#sender.sendPartial(exchange, 'hit', 'hit'));
    if (partial) return partial;
    if (request.directives.has('only-if-cached')) {
      const error = new PresageError(
        'ORIGIN_TIMEOUT',
        'no stored response matches this only-if-cached request',
      );
      const status = `${pop}; fwd=request; detail=only-if-cached`;
      return notFromStore(sendError(response, error, pop, status, 504), 'miss');
    }
    const absent = replicas.length > 0 ? 'vary-miss' : 'uri-miss';
    const why = !selected ? absent : selected.stored.fresh(now) ? 'request' : 'stale';
    const stale = selected && (await this.#whileOriginHangs(exchange, selected, now));
    if (stale) return stale;
    if (!canFill(request, selected))
      return forwardRange(this.#context, exchange, `${pop}; fwd=${why}`, selected?.stored);
    return this.#fetch({ ...exchange, why, selected, isDelayed, askPeers: true, uncollapsed: false });
  }

  /** Serves a stale response at once if a fetch would probably time out. One request at a time tests the origin. */
  async #whileOriginHangs(exchange: Exchange, selected: Selected, now: number): Promise<Served | undefined> {
    const { id } = exchange.resolved.site;
    if (!this.#fills.hangs(id) || !clientFill(this.#context, exchange, selected, false).staleIfError)
      return undefined;
    if (!this.#tested.has(id)) {
      this.#tested.add(id);
      void this.#refresh(exchange, selected).then(() => this.#tested.delete(id));
    }
    return this.#sender.sendStored(
      exchange,
      selected.stored,
      now,
      'fwd=stale; detail=ORIGIN_TIMEOUT',
      'stale',
    );
  }

  async #fetch(miss: Miss): Promise<Served> {
    const { request, resolved, why, permit } = miss;
    const { key16 } = resolved;
    for (let attempt = 0; ; attempt++) {
      const asked = { resolved, lines: request.lines };
      const hitForMiss = this.#fills.cacheability.isPassed(asked);
      const isAlone = this.#fills.cacheability.skipsCollapsing(asked);
      const particular = isAlone || this.#fills.varies(key16) || !request.directives.empty;
      if (particular && !miss.selected && attempt === 0) {
        const served = await this.#awaitEnding(miss);
        if (served) return served;
      }
      const partial = request.conditional || request.range !== undefined;
      if ((hitForMiss && partial && !miss.selected) || attempt === ATTEMPTS_MAX)
        return forwardRange(this.#context, miss, `${this.#context.pop}; fwd=${why}`);
      const unsliced = this.#unsliced.get(key16);
      const isShared = !request.hasAuthorization && !request.directives.has('no-store');
      const isFirstRange =
        request.range !== undefined && !miss.selected && !(unsliced === 'fetch' && isShared);
      const wanted = clientFill(
        this.#context,
        miss,
        miss.selected,
        isAlone || miss.uncollapsed || (isFirstRange && unsliced === 'pass'),
        miss.response,
      );
      const delay = miss.isDelayed || this.#fills.isRunning(wanted) ? undefined : permit.beforeFetch();
      // The response may be stored by the end of the delay.
      if (delay) return delay.then(() => this.respond(miss, true));
      if (permit.signal.aborted) throw permit.signal.reason;
      // A peer may store what the origin has since made private. That only similar URLs were private says less.
      const isWithdrawn = hitForMiss || this.#fills.cacheability.isPassed({ resolved, lines: () => [] });
      const { fill, leader } = this.#fills.join({
        ...wanted,
        // One byte must not cost a file. Any other status than 200 may be due to the range.
        ...(isFirstRange && {
          extent: 'head',
          requiredStatus: 200,
          ownRange: endToEnd(request.raw).filter(([name]) => NARROWING.has(name)),
        }),
        askPeers: miss.askPeers && isShared && !miss.selected && !miss.uncollapsed && !isWithdrawn,
      });
      const { ending: whole, headReceived: late } = fill;
      const filled = { fill, leader, whole, late, wanted, isFirstRange, staleIfError: wanted.staleIfError };
      const served = await this.#use(miss, filled, await fill.outcome);
      // Further ranges will probably follow.
      if (served?.status === 206 && !isFirstRange && !permit.signal.aborted) fill.waiters.retain();
      if (served) return served;
    }
  }

  /** Waits for a complete response that is being stored. It may satisfy the request or provide a validator. */
  async #awaitEnding(miss: Miss): Promise<Served | undefined> {
    const { request, resolved } = miss;
    const ending = this.#fills.ending(resolved.key16);
    if (!ending) return undefined;
    await ending.done;
    miss.selected = this.#lookup.select(resolved, request.lines);
    const now = this.#context.deps.demand.now();
    if (!miss.selected || reuseOf(miss.selected, request, now) !== 'fresh') return undefined;
    return this.#sendSelected(miss, miss.selected.stored, now, 'hit', 'hit');
  }

  /** Serves the outcome of a fill. Returns `undefined` if the request cannot use it and must try again. */
  #use(miss: Miss, filled: Filled, outcome: Outcome): Promise<Served | undefined> {
    switch (outcome.kind) {
      case 'stored':
        return this.#useStored(miss, filled, outcome);
      case 'streaming':
        return this.#useStreaming(miss, filled, outcome);
      case 'uncacheable':
        return this.#useUncacheable(miss, filled, outcome);
      case 'failed':
        return this.#useFailure(miss, filled, outcome.error);
    }
  }

  async #useStored(
    miss: Miss,
    { leader }: Filled,
    { replica, how, personal }: Extract<Outcome, { kind: 'stored' }>,
  ): Promise<Served | undefined> {
    const { deps } = this.#context;
    const stored = this.#context.stored(replica, miss.resolved.site);
    const validity = deps.index.validity(replica);
    const now = deps.demand.now();
    // If the peer's replica is stale or another variant, the next attempt must go to the origin.
    miss.askPeers = false;
    miss.selected =
      stored.selectedBy(miss.request.lines) && validity !== 'gone' ? { stored, validity } : undefined;
    // While purges may be missing, even a replica that the origin has just confirmed counts as stale.
    const isConfirmed = validity === 'valid' || (how !== 'peer' && deps.index.isTrusted(replica));
    if (!miss.selected || !isConfirmed || (how === 'peer' && !stored.fresh(now))) return undefined;
    if (how === 'peer' && miss.why === 'request' && reuseOf(miss.selected, miss.request, now) !== 'fresh') {
      // The client demands a revalidation, but has joined a refresh that did not reach the origin.
      miss.uncollapsed = true;
      return undefined;
    }
    const detail = { peer: 'detail=peer; stored', revalidated: 'fwd-status=304', verified: 'detail=digest' }[
      how
    ];
    const status = `fwd=${miss.why}; ${detail}${leader ? '' : '; collapsed'}`;
    return this.#sendSelected(
      miss,
      stored,
      now,
      status,
      how === 'peer' ? how : 'revalidated',
      leader ? personal : [],
    );
  }

  async #useStreaming(
    miss: Miss,
    { fill, leader, whole, late, isFirstRange }: Filled,
    streaming: Streaming,
  ): Promise<Served | undefined> {
    const { request, why } = miss;
    const now = this.#context.deps.demand.now();
    if (!leader) {
      const head = { status: streaming.file ? 200 : streaming.status, headers: streaming.headers };
      if (variantFor(request.lines, head) !== streaming.variant) {
        // Unless Vary tells the requests apart, the next attempt would join the same fill.
        miss.uncollapsed ||= variantOf(streaming.names, request.lines) === commonVariant(streaming.variant);
        return undefined;
      }
      if (!streaming.body.joinable || now - streaming.bornAt >= streaming.lifetimeMs) {
        this.#fills.withdraw(fill);
        return undefined;
      }
      if (late && reuseOf({ stored: streaming, validity: 'valid' }, request, now) !== 'fresh') {
        miss.uncollapsed = true;
        return undefined;
      }
    }
    // An origin that has ignored the range would do so again.
    if (!(leader && isFirstRange) && farAhead(request, streaming))
      return forwardRange(this.#context, miss, `${this.#context.pop}; fwd=${why}; detail=range-ahead`);
    const status = whole
      ? 'hit; detail=storing'
      : `fwd=${why}${leader ? '' : '; collapsed'}; fwd-status=${streaming.status}; stored`;
    const served = await this.#sender.sendStreaming(miss, streaming, leader, whole ? 'hit' : 'miss', status);
    // The bytes that this request needs were discarded before it could read them.
    if (!served) this.#fills.withdraw(fill);
    return served;
  }

  async #useUncacheable(
    miss: Miss,
    { leader, wanted, isFirstRange }: Filled,
    outcome: Extract<Outcome, { kind: 'uncacheable' }>,
  ): Promise<Served | undefined> {
    if (!leader) return undefined;
    const { response, why } = outcome;
    const { key16 } = miss.resolved;
    const status = `${this.#context.pop}; fwd=${miss.why}; fwd-status=${response.status}; detail=${why}`;
    if (isFirstRange) {
      const size = rangeIn(response)?.size;
      const fits = size !== undefined && size <= this.#context.options.maxObjectBytes;
      if (fits && this.#fills.slicer.isStorable(wanted, response)) this.#unsliced.set(key16, 'fetch');
      else if (size !== undefined && !wanted.uncollapsed) this.#unsliced.set(key16, 'pass');
      return passRange(this.#context, miss, outcome, status);
    }
    this.#unsliced.delete(key16);
    if (miss.selected?.stored.file && (response.status === 206 || response.status === 416)) {
      // If the body fails, the range is requested again.
      await this.#context.partials.keep(miss, outcome).catch(() => undefined);
      return this.#withoutSlices(miss);
    }
    if (miss.request.range !== undefined && wasteful(response)) {
      // The client wants only a range, and the large body cannot be stored. Retry with the range.
      response.body.destroy();
      return undefined;
    }
    return this.#sender.sendUncacheable(miss, response, status);
  }

  /** Continues after the origin has sent no usable head. The whole file is fetched only if the client wants all of it. */
  async #withoutSlices(miss: Miss): Promise<Served | undefined> {
    const { deps, pop } = this.#context;
    const outdated = miss.selected?.stored.replica;
    miss.selected = undefined;
    // If the write fails, the replica is still removed from memory.
    if (outdated) await deps.index.drop(outdated.key16, outdated.variant).catch(() => undefined);
    if ((miss.request.range ?? 'bytes=0-') === 'bytes=0-') return undefined;
    const status = `fwd=${miss.why}; detail=partial`;
    const served = await this.#sender.sendPartial(miss, status, 'miss');
    return served ?? forwardRange(this.#context, miss, `${pop}; ${status}`);
  }

  async #useFailure(miss: Miss, { staleIfError }: Filled, error: PresageError): Promise<Served | undefined> {
    // The request has joined a copy that gave up without asking the origin.
    if (error.code === 'CONTENT_UNCACHEABLE') return undefined;
    const { deps, pop } = this.#context;
    const { selected, why, response } = miss;
    // A purge may have arrived during the failed request.
    if (!staleIfError || !selected || deps.index.validity(selected.stored.replica) !== 'valid')
      return notFromStore(sendError(response, error, pop, `${pop}; fwd=${why}`), 'miss');
    const { status: code } = error.data;
    const forwardStatus = typeof code === 'number' ? `; fwd-status=${code}` : '';
    const status = `fwd=stale${forwardStatus}; detail=${error.code}`;
    return this.#sendSelected(miss, selected.stored, deps.demand.now(), status, 'stale');
  }

  /** Revalidates a stale response in the background. */
  async #refresh(exchange: Exchange, selected: Selected): Promise<void> {
    // Without a signal, the fill outlives the request.
    const requester = { network: exchange.permit.network };
    const request = { ...clientFill(this.#context, exchange, selected, false), requester };
    // The origin client counts failures, and the next request tries again.
    await this.#fills.complete(request).catch(() => undefined);
  }

  /** Like `Sender.sendStored`, but also clears the selection of the miss if the response cannot be sent. */
  async #sendSelected(
    miss: Miss,
    stored: StoredResponse,
    now: number,
    status: string,
    hit: Served['hit'],
    personal?: Fields,
  ): Promise<Served | undefined> {
    const served = await this.#sender.sendStored(miss, stored, now, status, hit, personal);
    if (!served) miss.selected = undefined;
    return served;
  }
}

/**
 * Whether a request may be turned into one for the whole response. An event stream must not wait for another subscriber,
 * a signature may cover conditions and ranges, and only the origin can tell whether If-Match holds for a personal response.
 */
function canFill(request: EdgeRequest, selected: Selected | undefined): boolean {
  const { method, lines, hasAuthorization, conditional, conditions, range } = request;
  if (method === 'HEAD' || isEventStream(lines('accept')[0])) return false;
  // The first range of a file reaches the origin with its conditions.
  if (range !== undefined && !selected) return true;
  if (hasAuthorization) return !conditional && range === undefined;
  return (
    selected !== undefined || (conditions.ifMatch === undefined && conditions.ifUnmodifiedSince === undefined)
  );
}

/** Whether the requested range is more than `AHEAD_MAX_BYTES` ahead of the received bytes. */
function farAhead(request: EdgeRequest, streaming: Streaming): boolean {
  if (request.range === undefined || streaming.length === undefined || streaming.status !== 200) return false;
  const [first] = parseRanges(request.range, streaming.length) ?? [];
  return first !== undefined && first.start - streaming.body.length > AHEAD_MAX_BYTES;
}

/** Whether a complete response may be too large to send in place of a requested range. */
const wasteful = (response: OriginResponse): boolean =>
  response.status === 200 && (response.length === undefined || response.length > WINDOW_BYTES);
