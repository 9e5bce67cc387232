import { BoundedMap } from '../../protocol/bounded-map.ts';
import { coded, type PresageError } from '../../protocol/errors.ts';
import type { Tracer } from '../../protocol/ports/tracer.ts';
import type { World } from '../../protocol/ports/world.ts';
import { TokenBucket } from '../../protocol/token-bucket.ts';
import type { OriginClient, OriginRequest, OriginResponse } from '../http/origins/origin.ts';

const ORIGINS_MAX = 4_096;
/** Limit on new outages of one origin, so that an origin that fails every other request cannot flood the log. */
const OUTAGES = { perSecond: 1 / 60, burst: 5 };

interface OriginState {
  responses: number;
  /** `since` is Unix ms. */
  outage: { readonly since: number; failures: number } | undefined;
  readonly budget: TokenBucket;
}

type Deps = Pick<World, 'clock' | 'log'> & { readonly tracer: Tracer };

/** Traces origin requests, and logs the start and the end of each outage. */
export class OriginWatch {
  readonly #deps: Deps;
  readonly #origins = new BoundedMap<string, OriginState>(ORIGINS_MAX);

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns a client whose requests are watched. */
  watch(client: OriginClient): OriginClient {
    return { fetch: (request) => this.#fetch(client, request), close: () => client.close() };
  }

  /** Start of the current outage of an origin, Unix ms. */
  downSince(origin: string): number | undefined {
    return this.#origins.get(origin)?.outage?.since;
  }

  async #fetch(client: OriginClient, request: OriginRequest): Promise<OriginResponse> {
    const { origin } = request.site;
    const state = this.#stateOf(origin);
    const { responses } = state;
    try {
      const response = await this.#deps.tracer.call<OriginResponse>(
        {
          name: 'origin request',
          attributes: { 'http.request.method': request.method, 'presage.origin': origin },
          describe: ({ status }) => ({ 'http.response.status_code': status }),
        },
        (traceparent) => client.fetch(traceparent ? withTraceparent(request, traceparent) : request),
      );
      this.#responded(origin, state);
      return response;
    } catch (error) {
      const failure = coded(error);
      // Any client can send a gRPC call to a healthy origin that does not speak HTTP/2.
      if (request.isGrpc && failure.data.proxyStatus !== 'connection_refused') throw error;
      // If other requests got a response in the meantime, the origin is reachable.
      if (state.responses === responses) this.#failed(origin, state, failure);
      throw error;
    }
  }

  #responded(origin: string, state: OriginState): void {
    const { clock, log } = this.#deps;
    state.responses += 1;
    if (!state.outage) return;
    const { since, failures } = state.outage;
    state.outage = undefined;
    log.info('origin recovered', { origin, downMs: clock.now() - since, failures });
  }

  #failed(origin: string, state: OriginState, error: PresageError): void {
    const { clock, log } = this.#deps;
    if (!['ORIGIN_UNREACHABLE', 'ORIGIN_TIMEOUT', 'ORIGIN_TLS'].includes(error.code)) return;
    if (state.outage) state.outage.failures += 1;
    else if (state.budget.take(clock.monotonic())) {
      state.outage = { since: clock.now(), failures: 1 };
      log.error('origin unreachable', { origin, error });
    }
  }

  #stateOf(origin: string): OriginState {
    const known = this.#origins.get(origin);
    if (known) return known;
    const state = { responses: 0, outage: undefined, budget: new TokenBucket(OUTAGES, 0) };
    this.#origins.set(origin, state);
    return state;
  }
}

const withTraceparent = (request: OriginRequest, traceparent: string): OriginRequest => ({
  ...request,
  headers: [...request.headers.filter(([name]) => name !== 'traceparent'), ['traceparent', traceparent]],
});
