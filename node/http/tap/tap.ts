import {
  AGENT_MAX,
  CAUSE_MAX,
  LABEL_MAX,
  type SeenRequest,
} from '../../../protocol/admin/monitoring/request-messages.ts';
import { OMITTED, shownUrl } from '../../../protocol/admin/monitoring/shown-url.ts';
import type { TailOrder } from '../../../protocol/admin/monitoring/tails.ts';
import { isMiss } from '../../../protocol/admin/monitoring/top-urls.ts';
import { shownWaits } from '../../../protocol/admin/monitoring/waited.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { Sampler } from '../../../protocol/demand/sampler.ts';
import { replaceTokens } from '../../../protocol/sites/url-tokens.ts';
import { networkOf } from '../../platform/address.ts';
import type { Client } from '../admission/client.ts';
import type { CountedRequest } from '../admission/request.ts';
import type { Served } from '../cache/observation.ts';
import { headerOf, type RequestHead } from '../messages/messages.ts';
import { causeOf, isImpaired } from './causes.ts';

// `presage top` and `presage tail` name single URLs. Describing every request would slow down hits, and a plain sample
// would miss the rare request that matters. So each thread has a tap, which chooses the requests to describe.
//
// A PoP serves 20,000 hits a second, and /cart fails twice a second. Hits and 5xx are sampled apart, so one hit in a
// hundred is described, and every failure. `tail --status 5xx` sends its filter to the taps, which test all requests.
//
// - The work of describing is limited per second, whatever the load and however many requests a filter selects.
// - Nothing waits for a reader. What exceeds a limit is counted, and the reader is told.
// - A URL and a user agent lose their credentials here, before they are kept or compared with a filter.

/** Requests per second that are described: of each stratum for `top`, and for each tail. */
const TOP_PER_SECOND = 200;
const TAIL_PER_SECOND = 500;
/** A few responses of this size can outweigh all others, bytes. */
const LARGE_BYTES = 1 << 20;
const STRATA = 5;
/** Enough for all tails, and for those that have just ended. */
const ALLOWANCES_MAX = 64;
/** Number of recent user agents whose shown form is kept. A few send most requests. */
const AGENTS_MAX = 256;

/** A finished request, with its whole URL. */
export interface Tapped {
  readonly site: string;
  readonly address: string;
  readonly method: string;
  readonly url: string;
  readonly head: Pick<RequestHead, 'rawHeaders'>;
  readonly served: Pick<Served, 'status' | 'bytes' | 'source' | 'waited'>;
  readonly waitMs: number;
}

/** Receives what a tap has chosen. Times are monotonic ms. */
export interface TapSink {
  orders(now: number): readonly TailOrder[];
  /** For `top`: a request that stands for `weight` similar ones. */
  count(request: SeenRequest, address: string, weight: number, now: number): void;
  show(tail: string, request: SeenRequest): void;
  skip(tail: string, count: number): void;
}

export class RequestTap {
  readonly #sink: TapSink;
  readonly #clock: Clock;
  readonly #share: number;
  readonly #samplers: readonly Sampler[];
  readonly #allowances = new BoundedMap<string, TokenBucket>(ALLOWANCES_MAX);
  readonly #agents = new BoundedMap<string, string>(AGENTS_MAX);

  /** @param share this thread's part of the limits */
  constructor(sink: TapSink, clock: Clock, draw: () => number, share = 1) {
    this.#sink = sink;
    this.#clock = clock;
    this.#share = share;
    this.#samplers = Array.from({ length: STRATA }, () => new Sampler(share * TOP_PER_SECOND, draw));
  }

  served(
    { address }: Client,
    { request, resolved }: CountedRequest,
    served: Served,
    waitMs: number,
    now: number,
  ): void {
    this.add(
      {
        site: resolved.site.id,
        address,
        method: request.method,
        url: resolved.key,
        head: request.head,
        served,
        waitMs,
      },
      now,
    );
  }

  add(request: Tapped, now: number): void {
    const weight = this.#samplers[stratumOf(request.served)]?.weigh(now);
    if (weight) this.#sink.count(this.#describe(request, ''), request.address, weight, now);
    const orders = this.#sink.orders(now);
    if (orders.length > 0) this.#offer(request, orders, now);
  }

  #offer(request: Tapped, orders: readonly TailOrder[], now: number): void {
    for (const order of orders) {
      if (!selects(order, request)) continue;
      if (!order.isFull && this.#allowanceOf(order.id, now).take(now))
        this.#sink.show(order.id, this.#describe(request, networkOf(request.address)));
      else this.#sink.skip(order.id, 1);
    }
  }

  #allowanceOf(id: string, now: number): TokenBucket {
    const rate = { perSecond: this.#share * TAIL_PER_SECOND, burst: TAIL_PER_SECOND };
    return this.#allowances.getOrInsertComputed(id, () => new TokenBucket(rate, now));
  }

  #describe(
    { site, method, url, head, served: { status, bytes, source, waited }, waitMs }: Tapped,
    network: string,
  ): SeenRequest {
    return {
      at: Math.floor(this.#clock.now()),
      site,
      network,
      method: method.slice(0, LABEL_MAX),
      url: copyOf(shownUrl(url)),
      agent: this.#shownAgent(headerOf(head, 'user-agent')?.slice(0, 2 * AGENT_MAX) ?? ''),
      status,
      cache: source.kind,
      ...(isImpaired(source) && { isImpaired: true }),
      cause: causeOf(status, source)?.slice(0, CAUSE_MAX) ?? null,
      bytes,
      waitMs: Math.max(0, Math.round(1000 * waitMs) / 1000),
      waitedMs: shownWaits(waited),
    };
  }

  /** Removes tokens, because some programs put the id of their installation into the header. */
  #shownAgent(header: string): string {
    const known = this.#agents.get(header);
    if (known !== undefined) return known;
    const shown = copyOf(replaceTokens(header, () => OMITTED).slice(0, AGENT_MAX));
    this.#agents.set(copyOf(header), shown);
    return shown;
  }
}

/** Without a copy, a substring would keep the whole request head in memory. */
const copyOf = (text: string): string => Buffer.from(text).toString();

function stratumOf({ status, bytes, source }: Tapped['served']): number {
  if (isImpaired(source)) return 0;
  if (status >= 400) return status >= 500 ? 0 : 1;
  if (bytes >= LARGE_BYTES) return 2;
  return isMiss(source.kind) ? 3 : 4;
}

function selects({ filter, shown }: TailOrder, { site, method, url, served, waitMs }: Tapped): boolean {
  const { match, statuses } = filter;
  return (
    served.status >= statuses[0] &&
    served.status <= statuses[1] &&
    waitMs >= filter.minWaitMs &&
    site === (filter.site ?? site) &&
    method === (filter.method ?? method) &&
    (filter.cache === null || filter.cache === served.source.kind) &&
    (shown?.has(site) ?? true) &&
    // Test the raw URL first for speed, then the redacted one, or a filter could guess a credential letter by letter.
    (match === '' || ((url.includes(match) || match.includes(OMITTED)) && shownUrl(url).includes(match)))
  );
}
