import { hash } from 'node:crypto';
import { Readable } from 'node:stream';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { UNAVAILABLE } from '../../../protocol/core/origin-statuses.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { firstOf } from '../semantics/fields.ts';
import { preferredValidator } from '../semantics/validators.ts';
import { attemptAt, isRepeatable, type Routed, type Send } from './attempt.ts';
import { discard } from './bodies.ts';
import { wasUnsent } from './failures.ts';
import type { OriginHealth } from './health.ts';
import type { OriginResponse } from './origin.ts';
import { search } from './search.ts';

// Origin failover, like `proxy_next_upstream` with backup servers in nginx. Origins are tried in the order of their
// list. Health checks are passive: each PoP learns from its own requests (`health.ts`).
//
// The first of two origins stops. Each GET fails there, and is repeated at the second. After three failures in a row,
// the first is skipped. One request every ten seconds then probes it, and a good response brings it back.
//
// - Only a GET or HEAD without a body goes to a second origin after it was sent. Other requests move on only if unsent.
// - If all origins are skipped, they are still tried.
// - Once an origin is known to hang, the repeatable requests that wait for it move on without waiting for their
//   timeout.
// - A range with If-Range prefers the origin that has sent that version, because validators may differ between origins.
// - Origins that have different files are searched instead (`search.ts`).

/** How much longer than usual a client waits if its request probes an origin that hung, real ms. */
const PROBE_MS = 250;
/** Maximum number of versions of files, and of sign-ins, whose origin is remembered. */
const SOURCES_MAX = 4_096;

/** Sends each request to the first of its origins that works. */
export class Failover {
  readonly #health: OriginHealth;
  readonly #deps: Pick<World, 'clock' | 'metrics'>;
  readonly #send: Send;
  readonly #lateMs: number;
  /** The origin that has sent a version of a file, unless it was the first. Others may have different validators. */
  readonly #sources = new BoundedMap<string, string>(SOURCES_MAX);
  /** The origin that last responded to a sign-in. No other knows its client. */
  readonly #signedIn = new BoundedMap<string, string>(SOURCES_MAX);

  constructor(health: OriginHealth, deps: Pick<World, 'clock' | 'metrics'>, send: Send, lateMs: number) {
    this.#lateMs = lateMs;
    this.#health = health;
    this.#deps = deps;
    this.#send = send;
  }

  readonly fetch: Send<Routed> = (request) => {
    const [first = '', second] = request.origins;
    if (second === undefined) return this.#watched(first, request);
    return request.settings.nextAfter404
      ? search(request, (origin, sent) => this.#watched(origin, sent))
      : this.#tryInTurn(request);
  };

  async #tryInTurn(request: Routed): Promise<OriginResponse> {
    let unavailable: OriginResponse | undefined;
    let failure: PresageError | undefined;
    const origins = this.#preferredFor(request);
    for (const origin of this.#turns(origins, isRepeatable(request))) {
      if (unavailable || failure)
        this.#deps.metrics.count('origin_failovers_total', { site: request.site.id });
      try {
        const response = await (isRepeatable(request)
          ? this.#sendUnlessHanging(origin, origins.slice(origins.indexOf(origin) + 1), request)
          : this.#watched(origin, withLazyBody(request)));
        if (unavailable) discard(unavailable);
        if (!isRepeatable(request) || !UNAVAILABLE.has(response.status))
          return this.#remember(origin, request, response);
        unavailable = response;
      } catch (error) {
        failure = coded(error);
        if (failure.code.startsWith('ORIGIN_') && (isRepeatable(request) || wasUnsent(failure))) continue;
        if (unavailable) discard(unavailable);
        throw error;
      }
    }
    // The origin's error page, with its Retry-After, is more useful than an error of this PoP.
    if (unavailable) return unavailable;
    throw failure;
  }

  /** Yields the origins to try. Skipped ones come last, and those that hang only if there is no other. */
  *#turns(origins: readonly string[], canMoveOn: boolean): Generator<string> {
    const passed: string[] = [];
    for (const origin of origins) {
      const { isSkipped, hangs } = this.#health.of(origin);
      if (!isSkipped || ((canMoveOn || !hangs) && this.#health.claimProbe(origin))) yield origin;
      else passed.push(origin);
    }
    yield* passed.length === origins.length ? passed : passed.filter((one) => !this.#health.of(one).hangs);
  }

  /** Sends a request, and throws `ORIGIN_TIMEOUT` early if the origin hangs while one of the `later` ones does not. */
  async #sendUnlessHanging(
    origin: string,
    later: readonly string[],
    request: Routed,
  ): Promise<OriginResponse> {
    if (later.length === 0) return this.#watched(origin, request);
    const { signal } = request;
    if (signal?.aborted) throw new PresageError('CANCELLED');
    const own = new AbortController();
    const abort = () => own.abort(signal?.reason);
    const unlink = () => signal?.removeEventListener('abort', abort);
    signal?.addEventListener('abort', abort);
    const left = Promise.withResolvers<never>();
    const leave = (): boolean => {
      if (later.every((one) => this.#health.of(one).isSkipped)) return false;
      left.reject(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'http_response_timeout' }));
      return true;
    };
    const { isSkipped, hangs, responseMs = 0 } = this.#health.of(origin);
    // Do not abort a probe when its client moves on, or an origin that has become slower could never return.
    const stopWatching =
      isSkipped && hangs
        ? this.#deps.clock.after(PROBE_MS + responseMs, leave)
        : this.#health.onHang(origin, () => leave() && own.abort());
    const onLate = request.onLate && (() => (leave() ? own.abort() : request.onLate?.()));
    const sent = this.#watched(origin, { ...request, onLate, signal: own.signal });
    try {
      const response = await Promise.race([sent, left.promise]);
      if (response.body.whole) unlink();
      else response.body.once('close', unlink);
      return response;
    } catch (error) {
      unlink();
      sent.then(discard, () => undefined);
      throw error;
    } finally {
      stopWatching();
    }
  }

  #watched(origin: string, request: Routed): Promise<OriginResponse> {
    return this.#health.watch(
      origin,
      request,
      () => this.#send(attemptAt(origin, request)),
      request.settings.originTimeout ?? this.#lateMs,
    );
  }

  #preferredFor(request: Routed): readonly string[] {
    const { origins, signIn } = request;
    const validator = firstOf(request.headers, 'if-range');
    const source = signIn
      ? this.#signedIn.get(signIn.id)
      : validator && this.#sources.get(versionOf(request, validator));
    return source && origins.includes(source)
      ? [source, ...origins.filter((one) => one !== source)]
      : origins;
  }

  #remember(origin: string, request: Routed, response: OriginResponse): OriginResponse {
    const validator = preferredValidator(response.headers);
    if (request.signIn) this.#signedIn.set(request.signIn.id, origin);
    else if (validator !== undefined && origin !== request.origins[0])
      this.#sources.set(versionOf(request, validator), origin);
    return response;
  }
}

const versionOf = ({ host, path }: Routed, validator: string): string =>
  hash('sha256', `${host}${path} ${validator}`);

/** The body of a request that could not be sent is destroyed. The next origin still needs it. */
function withLazyBody(request: Routed): Routed {
  const { body, isGrpc } = request;
  if (!body || isGrpc) return request;
  async function* pieces(source: Readable): AsyncGenerator<Buffer> {
    yield* source;
  }
  return { ...request, body: Readable.from(pieces(body), { objectMode: false }) };
}
