import { SAMPLED_PER_SECOND } from '../../../protocol/admin/canary/sample.ts';
import { addWaited, type Waited } from '../../../protocol/admin/monitoring/waited.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { totalLength } from '../../../protocol/core/total-length.ts';
import { Sampler } from '../../../protocol/demand/sampler.ts';
import type { Client } from '../admission/client.ts';
import type { Admitted } from '../admission/exchange.ts';
import type { CountedRequest, Resolved } from '../admission/request.ts';
import type { Demand, Served } from '../cache/observation.ts';
import type { CacheResult } from '../cache/source.ts';
import type { EdgeCore } from '../edge.ts';
import type { RequestTap } from '../tap/tap.ts';
import { openWait, type PlainWait } from '../waits.ts';

/** Maximum number of rows that wait for the main thread, and the maximum length of their texts. */
const ROWS_MAX = 8_192;
const LENGTH_MAX = 8 * 1024 * 1024;
const ANY_HEAD = { method: 'GET', rawHeaders: [], httpVersionMajor: 1 };
/** Replicas that the main thread loads for the hits of one thread. A popular one soon has its turn. */
const LOADS = { perSecond: 20, burst: 100 };

/** A request that a thread has served. */
export interface RequestLogRow extends Omit<CountedRequest['request'], 'isIdentified'> {
  /** Set only for a response that is not reusable. */
  readonly isIdentified: boolean;
  readonly kind: CacheResult;
  readonly rule: string | undefined;
  readonly variant: string | undefined;
  /** See `RequestLog.unused`. */
  readonly isFirstUse: boolean;
  readonly address: string;
  readonly status: number;
  readonly size: number;
  readonly isReusable: boolean;
  /** Demand ms. */
  readonly at: number;
  readonly waitMs: number | undefined;
  readonly wait: PlainWait | undefined;
  /** See `Served.sampled`. Above 0, the row has the real head. */
  readonly sampled: number;
  /** See `Sampler.weigh`. With 0, the row sums up requests that the metrics do not tell apart. */
  readonly weight: number;
  count: number;
  /** Sums for all `count` requests. */
  bytes: number;
  durationMs: number;
  waited: Waited | undefined;
}

/** A slice that a client of a thread has begun to receive. */
export interface SliceLogRow
  extends Pick<Demand, 'key' | 'key16' | 'size' | 'query' | 'shareable' | 'count'> {
  readonly isWholeSlice: boolean;
  readonly hostName: string;
  readonly address: string;
}

/** Collects the requests that a thread serves. Their totals are exact, but under load only a sample keeps its URL. */
export class RequestLog {
  /** The owner takes them. */
  readonly slices: SliceLogRow[] = [];
  /** Proactive replicas before their first hit. No sample may leave that out, or they would count as waste. */
  readonly unused = new WeakSet<Replica>();
  readonly #keepsHeads: boolean;
  readonly #clock: Clock;
  readonly #sampler: Sampler;
  readonly #tap: RequestTap;
  readonly #headSampler = new Sampler(SAMPLED_PER_SECOND, Math.random);
  /** The rows with sums, by the names of their rules and by the rest of their labels. */
  readonly #sums = new Map<readonly string[], Map<string, RequestLogRow>>();
  #rows: RequestLogRow[] = [];
  #length = 0;

  /** @param keepsHeads whether each request needs its own row with its head, for the access log or traces */
  constructor(keepsHeads: boolean, clock: Clock, sampler: Sampler, tap: RequestTap) {
    this.#tap = tap;
    this.#keepsHeads = keepsHeads;
    this.#clock = clock;
    this.#sampler = sampler;
  }

  get isFull(): boolean {
    return this.#rows.length >= ROWS_MAX || this.#length >= LENGTH_MAX;
  }

  /** See `OnServed`. `waitOf` describes a request that has waited for the origin. */
  readonly add = (
    client: Client,
    requested: CountedRequest,
    at: number,
    startedAt: number,
    served: Served,
    waitOf?: () => PlainWait,
  ): void => {
    const { request, resolved } = requested;
    const { status, bytes, size, source, waitMs, waited } = served;
    const { kind, stored, action, isReusable = false } = source;
    const now = this.#clock.monotonic();
    const durationMs = now - startedAt;
    this.#tap.served(client, requested, served, waitMs ?? durationMs, now);
    const isFirstUse = stored !== undefined && this.unused.delete(stored.replica);
    const weight = isFirstUse ? 1 : this.#sampler.weigh(now);
    const sampled = weight > 0 ? weight * this.#headSampler.weigh(now) : 0;
    const rule = action?.rule.name;
    const sums = weight > 0 || this.#keepsHeads ? undefined : this.#sumsOf(resolved);
    // Sum only durations of one order of magnitude, because others belong to another bucket of the histogram.
    const labels = sums ? `${resolved.site.id} ${kind} ${status} ${Math.clz32(durationMs)} ${rule}` : '';
    const sum = sums?.get(labels);
    if (sum) {
      sum.count += 1;
      sum.bytes += bytes;
      sum.durationMs += durationMs;
      if (waited) sum.waited = addWaited(sum.waited ?? {}, waited);
      return;
    }
    const { method, host, target, secure, hasAuthorization } = request;
    const row = {
      method,
      host,
      target,
      secure,
      hasAuthorization,
      negotiation: request.negotiation,
      clientHeaders: request.clientHeaders,
      isIdentified: !isReusable && request.isIdentified,
      mayBeMember: request.mayBeMember,
      kind,
      rule,
      variant: stored?.replica.variant,
      isFirstUse,
      address: client.address,
      status,
      size,
      isReusable,
      at,
      waitMs,
      wait: weight > 0 ? waitOf?.() : undefined,
      head: this.#keepsHeads || sampled > 0 ? request.head : ANY_HEAD,
      sampled,
      weight,
      count: 1,
      bytes,
      durationMs,
      waited,
    };
    this.#rows.push(row);
    sums?.set(labels, row);
    // Count the headers even if `head` is not kept, because a substring keeps the whole request in memory.
    this.#length += target.length + totalLength(request.head.rawHeaders);
  };

  addSlice(
    { client, request, resolved }: Admitted,
    { key, key16, size }: Replica,
    isReusable: boolean,
    isWholeSlice: boolean,
  ): void {
    const weight = this.#sampler.weigh(this.#clock.monotonic());
    if (weight === 0 || this.slices.length >= ROWS_MAX) return;
    const shareable = isReusable && !request.hasAuthorization && !resolved.signed;
    const { name: hostName, hasQuery: query } = resolved;
    this.slices.push({
      isWholeSlice,
      key,
      key16,
      size,
      query,
      shareable,
      count: weight,
      hostName,
      address: client.address,
    });
  }

  /** Returns and clears the rows. */
  take(): RequestLogRow[] {
    this.#sums.clear();
    this.#length = 0;
    return this.#rows.splice(0);
  }

  #sumsOf({ effectiveRules: { names } }: Resolved): Map<string, RequestLogRow> {
    const known = this.#sums.get(names) ?? new Map<string, RequestLogRow>();
    if (known.size === 0) this.#sums.set(names, known);
    return known;
  }
}

/** Counts the rows of a thread in the main thread, as if that had served the requests. */
export class RequestLogReplay {
  readonly #edge: EdgeCore;
  readonly #loads = new TokenBucket(LOADS, 0);

  constructor(edge: EdgeCore) {
    this.#edge = edge;
  }

  count(row: RequestLogRow): void {
    const { context, resolver, clients, observe } = this.#edge;
    const { clock, metrics, waits } = context.deps;
    const { kind, rule, status, size, isReusable, waitMs, weight, count } = row;
    let resolved: Resolved;
    try {
      resolved = resolver.resolve(row.host, row.target, row.secure);
    } catch (error) {
      // The site has left the charter since.
      metrics.count('errors_total', { code: codeOf(error) });
      return;
    }
    const now = clock.monotonic();
    if (waits && row.wait)
      openWait(waits, resolved, row.wait, now).finish(waitMs ?? row.durationMs, row.bytes, weight);
    const stored = kind === 'hit' && weight > 0 ? this.#use(resolved, row) : undefined;
    const source = { kind, stored, isReusable };
    const requested = { request: row, resolved };
    const waited = row.waited && addWaited({}, row.waited, 1 / count);
    const report = (times: number, bytes: number) =>
      observe(clients.ofAddress(row.address), requested, row.at, now - row.durationMs / count, {
        status,
        bytes,
        size,
        source,
        rule,
        waitMs,
        waited,
        weight,
        sampled: row.sampled,
        count: times,
      });
    // The last request takes the remainder, so that the total is exact.
    const usual = Math.floor(row.bytes / count);
    if (count > 1) report(count - 1, usual);
    report(1, row.bytes - (count - 1) * usual);
  }

  countSlice({ hostName, address, ...slice }: SliceLogRow): void {
    const { deps } = this.#edge.context;
    const site = deps.site(hostName);
    const { region, prefixHash: clientPrefixHash } = this.#edge.clients.ofAddress(address);
    // Report 0 bytes for the slice, because the request for its file counts them all.
    if (site)
      deps.observeSlice?.({ ...slice, site, region, clientPrefixHash, bytes: 0, at: deps.demand.now() });
  }

  #use({ key16, site }: Resolved, { variant, at, isFirstUse }: RequestLogRow) {
    const { context } = this.#edge;
    const { index, clock } = context.deps;
    const find = () => index.get(key16).find((held) => held.variant === variant);
    // Load the replica, because only one in the main thread's memory is refreshed early and scanned for parts.
    // From the page cache, it loads at once.
    if (!find() && (isFirstUse || this.#loads.take(clock.monotonic()))) void index.load(key16);
    const replica = find();
    if (!replica) return undefined;
    const stored = context.stored(replica, site);
    stored.usedAt = Math.max(stored.usedAt, at);
    index.touch(replica);
    return stored;
  }
}
