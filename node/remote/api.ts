import type { IncomingMessage, ServerResponse } from 'node:http';
import { BoundedMap } from '../../protocol/bounded-map.ts';
import { coded, type ErrorCode, PresageError } from '../../protocol/errors.ts';
import type { Clock } from '../../protocol/ports/clock.ts';
import { highest } from '../../protocol/ports/limits.ts';
import type { Log } from '../../protocol/ports/log.ts';
import { declareLimit, type Metrics } from '../../protocol/ports/metrics.ts';
import { TokenBucket } from '../../protocol/token-bucket.ts';
import type { PurgeToken, PurgeTokens } from '../cluster/purge-tokens.ts';
import { readBody } from '../rpc/body.ts';
import type { Call, Result } from '../rpc/methods/methods.ts';
import { readFastlyPurge } from './fastly.ts';
import { headersOf, type PurgeOrder, type RemoteRequest, secretOf } from './request.ts';
import { readVarnishPurge } from './varnish.ts';

/** Maximum number of surrogate keys in a request, as at Fastly. */
const KEYS_MAX = 256;
const BODY_BYTES_MAX = 512 * 1024;
/** Number of purges of one request that are issued concurrently. */
const BATCH = 32;
/** Longest wait for acknowledgments, real ms. WordPress abandons a request after five seconds. */
const WAIT_MS = 3_000;
const RATE = { perSecond: 50, burst: 2_048 };
const BUCKETS_MAX = 1_024;

const STATUS: Partial<Record<ErrorCode, number>> = {
  RPC_PARAMS: 400,
  HTTP_MALFORMED: 400,
  HTTP_TOO_LARGE: 400,
  RESOURCE_UNKNOWN: 400,
  PURGE_TOKEN: 401,
  PURGE_SCOPE: 403,
  HTTP_UNKNOWN_SITE: 403,
  RPC_METHOD: 404,
  RPC_TOO_LARGE: 413,
  PURGE_RATE: 429,
  PURGE_LIMITED: 429,
  INTERNAL: 500,
};
const EXTRA_HEADERS: Readonly<Record<number, readonly string[]>> = {
  401: ['www-authenticate', 'Bearer realm="presage", Basic realm="presage"'],
  429: ['retry-after', String(Math.ceil(KEYS_MAX / RATE.perSecond))],
};

export interface PurgeApiDeps {
  readonly tokens: PurgeTokens;
  readonly clock: Clock;
  readonly log: Log;
  readonly metrics: Metrics;
  purge(params: Call<'purge'>, caller: string): Promise<Result<'purge'>>;
  purges(params: Call<'purges'>): Promise<Result<'purges'>>;
}

interface Reply {
  readonly status: number;
  readonly body: object;
}

/** Handles the requests to `purge.listen`. Each needs a token, and affects only the site of that token. */
export class PurgeApi {
  readonly #deps: PurgeApiDeps;
  readonly #buckets = new BoundedMap<string, TokenBucket>(BUCKETS_MAX);
  readonly #limit: ReturnType<typeof declareLimit>;

  constructor(deps: PurgeApiDeps) {
    this.#deps = deps;
    this.#limit = declareLimit(deps.metrics, 'purge.rate', {
      max: RATE.burst,
      used: () => highest(this.#buckets.values(), (bucket) => bucket.used(deps.clock.monotonic())),
    });
  }

  readonly handle = (message: IncomingMessage, response: ServerResponse): void => {
    this.#reply(message)
      .catch((error: unknown) => this.#refusal(coded(error)))
      .then((reply) => send(response, reply))
      .catch(() => response.destroy());
  };

  async #reply(message: IncomingMessage): Promise<Reply> {
    const { method = '', url: target = '' } = message;
    const headers = headersOf(message);
    const token = this.#deps.tokens.authenticate(secretOf(headers), this.#deps.clock.now());
    const request = {
      method,
      target,
      headers,
      port: message.socket.localPort,
      body: await readBody(message, BODY_BYTES_MAX),
    };
    const order = readVarnishPurge(request) ?? readFastlyPurge(request, token.site);
    return order ? this.#purge(order, token) : { status: 200, body: await this.#query(request, token) };
  }

  async #purge({ selectors, soft, bulk }: PurgeOrder, token: PurgeToken): Promise<Reply> {
    const { clock } = this.#deps;
    if (selectors.length === 0 || selectors.length > KEYS_MAX)
      throw new PresageError('RPC_PARAMS', `expected 1 to ${KEYS_MAX} surrogate keys`);
    this.#charge(token, selectors.length);
    const deadline = clock.monotonic() + WAIT_MS;
    const results: Result<'purge'>[] = [];
    for (let at = 0; at < selectors.length; at += BATCH) {
      const timeoutMs = Math.max(1, Math.floor(deadline - clock.monotonic()));
      const options = { site: token.site, soft, wait: true, timeoutMs };
      const batch = selectors
        .slice(at, at + BATCH)
        .map((selector) => this.#deps.purge({ ...selector, ...options }, `token ${token.name}`));
      results.push(...(await Promise.all(batch)));
    }
    const missing = [...new Set(results.flatMap((result) => result.missing.map(({ name }) => name)))];
    const ids = Object.fromEntries(results.map(({ target, seq }) => [target, String(seq)]));
    return {
      status: missing.length === 0 ? 200 : 202,
      body: bulk ? ids : { status: 'ok', id: String(results.at(-1)?.seq), purged: Object.keys(ids), missing },
    };
  }

  async #query({ method, target }: RemoteRequest, token: PurgeToken): Promise<object> {
    const { site } = token;
    const [path = '', query] = target.split('?', 2);
    // Plugins for Fastly test their settings with this request.
    if (method === 'GET' && path === `/service/${site}`) return { id: site, name: site };
    if (method !== 'GET' || path !== '/purges')
      throw new PresageError(
        'RPC_METHOD',
        `expected PURGE /PATH, POST /service/${site}/purge or GET /purges`,
      );
    // A list involves every PoP, so it costs the purges of a second.
    this.#charge(token, RATE.perSecond);
    const numbers = Object.fromEntries(
      [...new URLSearchParams(query)].map(([name, value]) => [name, Number(value)]),
    );
    const { purges, unreachable } = await this.#deps.purges({ ...numbers, site });
    // A surrogate key that was purged in all sites may belong to another one.
    return {
      purges: purges.map((purge) => (purge.site === site ? purge : { ...purge, target: '' })),
      unreachable,
    };
  }

  /** Throws `PURGE_RATE`. */
  #charge({ name }: PurgeToken, purges: number): void {
    const now = this.#deps.clock.monotonic();
    const bucket = this.#buckets.get(name) ?? new TokenBucket(RATE, now);
    this.#buckets.set(name, bucket);
    if (bucket.take(now, purges)) return;
    this.#limit.reject();
    throw new PresageError('PURGE_RATE');
  }

  #refusal(error: PresageError): Reply {
    const { code, message, remedy } = error;
    const status = STATUS[code] ?? 503;
    this.#deps.metrics.count('errors_total', { code });
    // Most plugins ignore the response, so only the log tells the operator that content was not purged.
    if (code !== 'PURGE_TOKEN') this.#deps.log.warn('a remote purge was refused', { error });
    return {
      status,
      body: { status: 'error', code, message: code === 'INTERNAL' ? 'internal error' : message, remedy },
    };
  }
}

function send(response: ServerResponse, { status, body }: Reply): void {
  const text = `${JSON.stringify(body)}\n`;
  // The body of a refused request may be unread.
  if (status >= 400) response.shouldKeepAlive = false;
  const head = ['content-type', 'application/json', 'content-length', String(Buffer.byteLength(text))];
  response
    .writeHead(status, [...head, 'cache-control', 'no-store', ...(EXTRA_HEADERS[status] ?? [])])
    .end(text);
}
