import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded } from '../../../protocol/core/errors.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { isServerError } from '../../../protocol/core/origin-statuses.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Machine } from '../../platform/machine.ts';
import type { SharedCounts } from '../../platform/shared-counts.ts';
import type { Admitted, Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import { ProxiedStreams } from '../cache/proxied-streams.ts';
import type { Reply } from '../cache/reply.ts';
import { ruleOf } from '../cache/stored-response.ts';
import { failureReply } from '../delivery/errors.ts';
import { createOrigin } from '../origins/client.ts';
import { OriginHealth } from '../origins/health.ts';
import type { OriginOptions } from '../origins/options.ts';
import type { OriginClient, OriginResponse } from '../origins/origin.ts';
import { originRequest } from '../proxy/origin-request.ts';
import { type PassContext, passedReply } from '../proxy/pass.ts';
import { cachePolicyOf, isWithheld, whyNotStored } from '../semantics/cache-policy.ts';
import { isEventStream } from '../semantics/media-types.ts';
import { withRuledVary } from '../semantics/variants.ts';

/**
 * Time after a failure of an origin for which the main thread gets all requests, because it tracks origin health, real
 * ms.
 */
const WARY_MS = 10_000;
const ORIGINS_MAX = 4_096;

type Names = Pick<EdgeContext, 'options' | 'via' | 'pop'>;
type Deps = Pick<World, 'clock' | 'log' | 'metrics'> & Pick<Machine, 'files'>;

/** Passes requests on to the origin from an HTTP thread, if their responses cannot be stored. */
export class ThreadPasses {
  /** Resources that the main thread must take back, because a response could have been stored, or was large. */
  readonly returned = new Set<Key16>();
  readonly #context: Names & PassContext;
  readonly #deps: Deps;
  readonly #origin: OriginClient;
  readonly #fetches: SharedCounts;
  /** The origins whose addresses this thread has learned. */
  readonly #resolved = new BoundedMap<string, true>(ORIGINS_MAX);
  /** Origin connections that this thread occupies. */
  #active = 0;
  /** Monotonic ms. */
  #waryUntil = 0;
  /** Whether open files were short for a stream. Only the main thread knows which network holds most. */
  #lacksFiles = false;

  constructor({ options, via, pop }: Names, origin: OriginOptions, fetches: SharedCounts, deps: Deps) {
    const { clock, log, metrics } = deps;
    const onShort = () => {
      this.#lacksFiles = true;
    };
    this.#context = { options, via, pop, deps, streams: new ProxiedStreams({ ...deps, onShort }) };
    this.#deps = deps;
    this.#fetches = fetches;
    // The main thread logs each outage once.
    const health = new OriginHealth({ clock, log: { ...log, info: log.debug, error: log.debug } });
    this.#origin = createOrigin(origin, { clock, log, metrics, health });
    this.#origin.share({
      add: (server, change) => {
        this.#active += change;
        fetches.add(server, change);
      },
      elsewhere: fetches.elsewhere,
    });
  }

  /** Whether this thread can send a request. The main thread has the credentials, the failover and the queues. */
  accepts({ request, resolved }: Admitted): boolean {
    const { origin = [], originAuth, follow } = resolved.effectiveRules.settings;
    if (origin.length > 1 || originAuth || follow || isEventStream(request.lines('accept')[0])) return false;
    this.#lacksFiles &&= this.#deps.files.shortage() !== undefined;
    if (this.#lacksFiles) return false;
    if (!this.#canDial(origin[0] ?? resolved.site.origin)) return false;
    const hasRoom = this.#active + this.#fetches.elsewhere() < this.#context.options.originConnections / 2;
    return hasRoom && this.#deps.clock.monotonic() >= this.#waryUntil && !this.returned.has(resolved.key16);
  }

  /** The main thread has reached the origin before, so it also has its addresses while the resolver is silent. */
  #canDial(origin: string): boolean {
    if (!this.#resolved.has(origin) && this.#origin.canDial(origin)) this.#resolved.set(origin, true);
    return this.#resolved.has(origin);
  }

  /** Throws `HTTP_*` only before the origin has got the request. */
  async forward(exchange: Exchange): Promise<Reply> {
    const { request, permit, action } = exchange;
    await permit.beforeFetch();
    if (request.isReduced && !action) request.restore();
    const sent = originRequest(this.#context, exchange, action !== undefined);
    try {
      return this.#replyOf(exchange, await this.#origin.fetch(sent));
    } catch (failure) {
      const error = coded(failure);
      if (error.code !== 'CANCELLED') this.#relayToMainThread();
      return failureReply(error, this.#context.pop, action ? 'bypass' : 'uri-miss');
    }
  }

  #replyOf(exchange: Exchange, response: OriginResponse): Reply {
    const { request, resolved, action } = exchange;
    const { status, length = 0, receivedAt } = response;
    if (isServerError(status)) this.#relayToMainThread();
    if (action) return passedReply(this.#context, exchange, response, { why: 'bypass', action });
    const { site, effectiveRules, key, key16 } = resolved;
    const rule = ruleOf(site, effectiveRules, key, this.#context.options.heuristic);
    const detail = whyNotStored(request, cachePolicyOf(response, rule, receivedAt));
    const mayBeShared = detail === undefined || isWithheld(detail);
    if (mayBeShared || detail === 'event-stream' || length > PIECE_BYTES) this.returned.add(key16);
    const keyed = { ...response, headers: withRuledVary(response, effectiveRules.settings.key) };
    return passedReply(this.#context, exchange, keyed, { why: 'uri-miss', originStatus: status, detail });
  }

  #relayToMainThread(): void {
    this.#waryUntil = this.#deps.clock.monotonic() + WARY_MS;
  }
}
