import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded, ERRORS, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { highest } from '../../../protocol/core/ports/limits.ts';
import { declareLimit } from '../../../protocol/core/ports/metrics.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import { isPurgeToken, type PurgeTokens } from '../../cluster/purge-tokens.ts';
import { PURGE_METHODS } from '../../http/http1/purge-methods.ts';
import type { HttpRequest, OwnResponse } from '../../http/messages/messages.ts';
import type { Fields } from '../../http/semantics/fields.ts';
import { readBody } from '../rpc/body.ts';
import type { Call, Result } from '../rpc/methods/methods.ts';
import type { PurgeWish } from '../rpc/methods/purge.ts';
import type { PurgeOptions, PurgeOrder, PurgeOutcome } from '../rpc/results/purge-orders.ts';
import { readFastlyPurge } from './fastly.ts';
import type { PurgeNetworks } from './networks.ts';
import { parametersOf } from './parameters.ts';
import { isForPreloads, type PreloadRoutes, type PreloadToken } from './preloads.ts';
import { headersOf, type RemoteRequest, secretOf } from './request.ts';
import { readVarnishPurge } from './varnish.ts';

// Purges over HTTP. Content management systems already have plugins for Varnish and Fastly, so this API accepts their
// requests, and carries them out as the RPC method `purge` does.
//
// A plugin sends `PURGE /news/` with its token to one PoP. That PoP issues the purge, and waits up to `WAIT_MS` for the
// acknowledgments of the others. It responds with 200, or with 202 and the names of the missing PoPs. Requests with
// `Fastly-Key` get 200 in both cases.
//
// - A token purges only its own site.
// - A sender in `purge.networks` needs no token for Varnish's methods. Fastly's routes always need one.
// - Each sender has a rate limit. It is charged for a whole request before any of its purges is issued.
// - Within that limit, nothing is refused. A purge above the budget of the PoP is queued, and its sender does not wait.

const BODY_BYTES_MAX = 512 * 1024;
/** Longest wait for acknowledgments, real ms. WordPress abandons a request after five seconds. */
const WAIT_MS = 3_000;
/** The burst holds the keys of a shop that has changed all its products. Plugins do not repeat a refused purge. */
const RATE = { perSecond: 50, burst: 16_384 };
/** What a call about preloads takes from that rate. */
const PRELOAD_CALL_COST = 2;
const BUCKETS_MAX = 1_024;
const LOG_RATE = { perSecond: 0.1, burst: 10 };

const STATUS: Partial<Record<ErrorCode, number>> = {
  RPC_PARAMS: 400,
  HTTP_MALFORMED: 400,
  HTTP_TOO_LARGE: 400,
  RESOURCE_UNKNOWN: 400,
  INPUT_MALFORMED: 400,
  INPUT_UNREADABLE: 400,
  PRELOAD_TOKEN: 401,
  PRELOAD_SCOPE: 403,
  PRELOAD_LIMIT: 403,
  RELEASE_UNKNOWN: 404,
  PURGE_TOKEN: 401,
  PURGE_SCOPE: 403,
  HTTP_UNKNOWN_SITE: 403,
  RPC_METHOD: 404,
  RPC_TOO_LARGE: 413,
  PURGE_RATE: 429,
  INTERNAL: 500,
};
const EXTRA_HEADERS: Readonly<Record<number, Fields>> = {
  401: [['www-authenticate', 'Bearer realm="presage", Basic realm="presage"']],
  429: [['retry-after', '6']],
};

export interface PurgeApiDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  readonly tokens: Pick<PurgeTokens, 'authenticate'>;
  readonly networks: PurgeNetworks;
  readonly preloads: Pick<PreloadRoutes, 'reply'>;
  readonly sites: Sites<Pick<Site, 'id' | 'hosts'>>;
  orderOf(wish: PurgeWish): Promise<PurgeOrder>;
  purge(orders: readonly PurgeOrder[], options: PurgeOptions): Promise<PurgeOutcome>;
  purges(params: Call<'purges'>): Promise<Result<'purges'>>;
}

type Purged = PurgeOutcome & { readonly orders: readonly PurgeOrder[] };

interface Reply {
  readonly status: number;
  readonly body: object;
  /** The end of the sender's token, Unix ms. */
  readonly expiresAt?: number | null | undefined;
}

interface Sender {
  /** `token NAME` or `address ADDRESS`. */
  readonly name: string;
  /** The only site that it may purge; undefined for a sender in `purge.networks`. */
  readonly site?: SiteId;
  readonly expiresAt?: number | null;
}

/** Handles purges over HTTP. Each needs a token, which is limited to its site, or a sender in `purge.networks`. */
export class PurgeApi {
  readonly #deps: PurgeApiDeps;
  readonly #buckets = new BoundedMap<string, TokenBucket>(BUCKETS_MAX);
  readonly #limit: ReturnType<typeof declareLimit>;
  /** Unauthenticated senders have their own budget, so that they cannot hide the mistakes of a plugin. */
  readonly #logBudgets: Record<'unauthenticated' | 'senders', TokenBucket>;

  constructor(deps: PurgeApiDeps) {
    this.#deps = deps;
    this.#limit = declareLimit(deps.metrics, 'purge.rate', {
      max: RATE.burst,
      used: () => highest(this.#buckets.values(), (bucket) => bucket.used(deps.clock.monotonic())),
    });
    const now = deps.clock.monotonic();
    this.#logBudgets = {
      unauthenticated: new TokenBucket(LOG_RATE, now),
      senders: new TokenBucket(LOG_RATE, now),
    };
  }

  /** Handles a request to `purge.listen`. */
  readonly handle = (message: IncomingMessage, response: ServerResponse): void => {
    const request = requestOf(message, message.socket.localPort);
    const isVarnish = PURGE_METHODS.has(request.method);
    const reply = isVarnish
      ? this.#varnish(request)
      : isForPreloads(request)
        ? this.#preload(request, message, response)
        : this.#fastly(request, message);
    this.#responseTo(request, reply)
      .then(({ status, fields, text = '' }) => {
        // The body of a refused request may be unread.
        if (status >= 400) response.shouldKeepAlive = false;
        response
          .writeHead(status, [...fields.flat(), 'content-length', String(Buffer.byteLength(text))])
          .end(text);
      })
      .catch(() => response.destroy());
  };

  /** Answers a purge at a listener of the sites. */
  readonly answer = (message: HttpRequest): Promise<OwnResponse> => {
    const request = requestOf(message);
    return this.#responseTo(request, this.#varnish(request));
  };

  async #responseTo(request: RemoteRequest, reply: Promise<Reply>): Promise<OwnResponse> {
    const { status, body, expiresAt } = await reply.catch((error: unknown) =>
      this.#refusal(coded(error), request),
    );
    const fields: Fields = [
      ['content-type', 'application/json'],
      ['cache-control', 'no-store'],
      ...(EXTRA_HEADERS[status] ?? []),
      ...(expiresAt ? [['presage-token-expires', new Date(expiresAt).toUTCString()] as const] : []),
    ];
    return { status, fields, text: `${JSON.stringify(body)}\n` };
  }

  async #varnish(request: RemoteRequest): Promise<Reply> {
    const { sites } = this.#deps;
    const sender = this.#senderOf(request);
    // Some plugins put the address of the cache into Host. Varnish then applies their purges to all sites.
    const only = sender.site ?? sites.ofHost(request.headers.get('host') ?? '', true)?.id;
    const meant = sites.all.filter(({ id }) => only === undefined || id === only);
    const { selectors, soft } = readVarnishPurge(
      request,
      meant.flatMap(({ hosts }) => hosts),
    );
    const calls = selectors.flatMap((selector): PurgeWish[] => {
      if ('all' in selector && only === undefined)
        return meant.map(({ id }) => ({ all: true, soft, site: id }));
      const site = 'url' in selector || 'prefix' in selector ? sender.site : only;
      return [{ ...selector, soft, site }];
    });
    return { ...replyTo(request, await this.#purge(calls, sender)), expiresAt: sender.expiresAt };
  }

  async #fastly(request: RemoteRequest, message: IncomingMessage): Promise<Reply> {
    // No listed network suffices here, because any web page can make a browser send GET and POST.
    const sender = this.#ownerOf(secretOf(request.headers));
    const { site, expiresAt } = sender;
    const order = readFastlyPurge(request, await readBody(message, BODY_BYTES_MAX), site);
    if (!order) return { status: 200, body: await this.#query(request, sender), expiresAt };
    const calls = order.selectors.map((selector) => ({ ...selector, soft: order.soft, site }));
    return { ...replyTo(request, await this.#purge(calls, sender), order.bulk), expiresAt };
  }

  async #preload(request: RemoteRequest, message: IncomingMessage, response: ServerResponse): Promise<Reply> {
    const { tokens, clock, preloads } = this.#deps;
    const authenticate = () =>
      tokens.authenticate(secretOf(request.headers), clock.now(), 'preloads') as PreloadToken;
    const { name, site, expiresAt } = authenticate();
    // Each call involves every PoP.
    this.#charge({ name: `token ${name}`, site }, PRELOAD_CALL_COST);
    const closed = new AbortController();
    response.once('close', () => closed.abort());
    return { ...(await preloads.reply(request, message, authenticate, closed.signal)), expiresAt };
  }

  /** Throws `PURGE_TOKEN`. */
  #senderOf(request: RemoteRequest): Sender {
    // A password that is not ours may be meant for the site, as on a staging server.
    const secret = secretOf(request.headers);
    return isPurgeToken(secret)
      ? this.#ownerOf(secret)
      : { name: `address ${this.#deps.networks.admit(request)}` };
  }

  #ownerOf(secret: string): Required<Sender> {
    const { name, site, expiresAt } = this.#deps.tokens.authenticate(secret, this.#deps.clock.now());
    return { name: `token ${name}`, site, expiresAt };
  }

  async #purge(wishes: readonly PurgeWish[], sender: Sender): Promise<Purged> {
    if (wishes.length === 0 || wishes.length > RATE.burst)
      throw new PresageError('RPC_PARAMS', `expected 1 to ${RATE.burst} surrogate keys`);
    this.#charge(sender, wishes.length);
    const read = await Promise.allSettled(wishes.map((wish) => this.#deps.orderOf(wish)));
    const orders = read.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
    const options = { by: sender.name, wait: true, waitsForBudget: false, timeoutMs: WAIT_MS };
    // One malformed key must not keep the others from being purged.
    const outcome = orders.length > 0 ? await this.#deps.purge(orders, options) : undefined;
    const refused = read.find((one) => one.status === 'rejected');
    if (refused || !outcome) throw refused?.reason;
    return { ...outcome, orders };
  }

  async #query({ method, target }: RemoteRequest, sender: Required<Sender>): Promise<object> {
    const { site } = sender;
    const [path = '', query] = target.split('?', 2);
    // Plugins for Fastly test their settings with this request.
    if (method === 'GET' && path === `/service/${site}`) return { id: site, name: site };
    if (method !== 'GET' || path !== '/purges')
      throw new PresageError(
        'RPC_METHOD',
        `expected PURGE /PATH, POST /service/${site}/purge or GET /purges`,
      );
    // A list involves every PoP, so it costs the purges of a second.
    this.#charge(sender, RATE.perSecond);
    const numbers = Object.fromEntries(
      Object.entries(parametersOf(new URLSearchParams(query))).map(([name, value]) => [
        name,
        /^\d+$/.test(value) ? Number(value) : value,
      ]),
    );
    const { purges, unreachable } = await this.#deps.purges({ ...numbers, site });
    // A surrogate key that was purged in all sites may belong to another one.
    return {
      purges: purges.map((purge) => (purge.site === site ? purge : { ...purge, target: '' })),
      unreachable,
    };
  }

  /** Throws `PURGE_RATE`. */
  #charge({ name, site }: Sender, purges: number): void {
    const now = this.#deps.clock.monotonic();
    // Tokens of different sites can have the same name.
    const owner = `${name} ${site ?? ''}`;
    const bucket = this.#buckets.get(owner) ?? new TokenBucket(RATE, now);
    this.#buckets.set(owner, bucket);
    if (bucket.take(now, purges)) return;
    this.#limit.reject();
    throw new PresageError('PURGE_RATE');
  }

  #refusal(error: PresageError, request: RemoteRequest): Reply {
    const { method, target, headers, address, port } = request;
    const isPreload = !PURGE_METHODS.has(method) && isForPreloads(request);
    const { clock, log, metrics } = this.#deps;
    const { code } = error;
    metrics.count('errors_total', { code });
    // Most plugins ignore the response, so only the log tells the operator that content was not purged.
    if (this.#logBudgets[code.endsWith('_TOKEN') ? 'unauthenticated' : 'senders'].take(clock.monotonic())) {
      const [host, path] = [headers.get('host')?.slice(0, 255), target.split('?', 1)[0]?.slice(0, 255)];
      log.warn(isPreload ? 'a remote preload was refused' : 'a remote purge was refused', {
        address,
        method,
        host,
        path,
        error,
      });
    }
    const isVisitor = code === 'PURGE_TOKEN' && port === undefined && !isPurgeToken(secretOf(headers));
    const message = code === 'INTERNAL' ? 'internal error' : error.message;
    // The remedy of a purge may list the hosts of other sites.
    const remedy = isPreload && code !== 'INTERNAL' ? error.remedy : ERRORS[code][1];
    return {
      status: isVisitor ? 405 : (STATUS[code] ?? 503),
      // Fastly's plugins show `msg`.
      body: { status: 'error', code, message, msg: message, remedy },
    };
  }
}

const requestOf = (message: HttpRequest, port?: number): RemoteRequest => ({
  method: message.method ?? '',
  target: message.url ?? '',
  headers: headersOf(message.rawHeaders),
  address: message.socket.remoteAddress ?? '',
  port,
});

function replyTo({ headers }: RemoteRequest, { orders, seqs, ...outcome }: Purged, isBulk = false): Reply {
  const missing = outcome.missing.map(({ name }) => name);
  const ids = Object.fromEntries(orders.map(({ target }, at) => [target, String(seqs[at])]));
  return {
    // Fastly's plugins take any other status than 200 for a failure.
    status: missing.length === 0 || headers.has('fastly-key') ? 200 : 202,
    body: isBulk ? ids : { status: 'ok', id: String(seqs.at(-1)), purged: Object.keys(ids), missing },
  };
}
