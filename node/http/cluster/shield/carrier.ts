import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { key16Of, type PopId, type SiteId } from '../../../../protocol/core/ids.ts';
import { isServerError } from '../../../../protocol/core/origin-statuses.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import type { Streams } from '../../../../protocol/core/ports/streams.ts';
import type { FetchTimes } from '../../../../protocol/placement/fetch-times.ts';
import {
  ORIGIN_TIME_PROTOCOL,
  type OriginTime,
  SHIELD_PROTOCOL,
  type ShieldCall,
  type ShieldedPiece,
  type ShieldedRequest,
} from '../../../../protocol/replication/shield.ts';
import { isNeverCached } from '../../../../protocol/sites/actions.ts';
import type { Audience } from '../../../../protocol/sites/audience.ts';
import { isCanonicalKey } from '../../../../protocol/sites/key.ts';
import { keyingOf } from '../../../../protocol/sites/keying.ts';
import type { Sites } from '../../../../protocol/sites/sites.ts';
import { resolvedKey } from '../../fills/requests.ts';
import type { Signal } from '../../messages/cancellation.ts';
import type { OriginClient, OriginResponse } from '../../origins/origin.ts';
import { underRules } from '../../proxy/origin-request.ts';
import { CarriedResponse } from './carried-response.ts';
import { mayBeShielded, usesShields } from './eligibility.ts';

/** Maximum number of open responses for one PoP. */
const OPEN_MAX = 64;
/** Added to two round trips of the origin, this is the silence after which a part of a body is sent, real ms. */
const PAUSE_MS = 20;

export interface CarrierDeps {
  readonly audience: Audience;
  readonly streams: Streams;
  readonly sites: Sites;
  readonly origin: OriginClient;
  readonly fetchTimes: FetchTimes;
  readonly clock: Clock;
}

/** Makes this PoP a shield: it passes the requests of other PoPs on to the origin, and stores nothing for them. */
export function serveAsShield(deps: CarrierDeps): void {
  const carrier = new Carrier(deps);
  deps.streams.handle(ORIGIN_TIME_PROTOCOL, async (from, site) => carrier.timeTo(site, from));
  deps.streams.handle(SHIELD_PROTOCOL, (from, call) => carrier.answer(from, call));
}

class Carrier {
  readonly #deps: CarrierDeps;
  readonly #open = new Map<PopId, Map<number, CarriedResponse>>();

  constructor(deps: CarrierDeps) {
    this.#deps = deps;
  }

  timeTo(id: SiteId, from: PopId): OriginTime | undefined {
    const { sites, fetchTimes } = this.#deps;
    const site = sites.ofId(id);
    const isKnown = site && this.#serves(site, from) && fetchTimes.of(id).firstByteMs !== undefined;
    return isKnown ? fetchTimes.origin(id) : undefined;
  }

  #serves(site: Site, from: PopId): boolean {
    const { audience } = this.#deps;
    return usesShields(site) && audience.allowsSelf(site) && audience.allows(site, from);
  }

  async answer(from: PopId, { id, step }: ShieldCall): Promise<ShieldedPiece | undefined> {
    const open = this.#open.get(from) ?? new Map<number, CarriedResponse>();
    this.#open.set(from, open);
    if (step === 'more') return open.get(id)?.next();
    if (step === 'cancel') return open.get(id)?.close();
    if (open.has(id) || open.size >= OPEN_MAX) throw new PresageError('PEER_BUSY');
    const response = this.#start(from, step, () => open.delete(id));
    open.set(id, response);
    return response.next();
  }

  #start(from: PopId, { key, configHash, headers }: ShieldedRequest, closed: () => void): CarriedResponse {
    const { sites, origin, fetchTimes, clock } = this.#deps;
    const site = sites.ofKey(key);
    if (
      !site ||
      !this.#serves(site, from) ||
      !isCanonicalKey(key, keyingOf(site)) ||
      isNeverCached(site, key)
    )
      throw new PresageError('CONTENT_FORBIDDEN', 'this PoP is no shield for the URL');
    const resolved = resolvedKey(site, { key, key16: key16Of(key, site.secret) });
    if (resolved.effectiveRules.configHash !== configHash || !mayBeShielded(resolved, headers))
      throw new PresageError('CONTENT_FORBIDDEN', 'the request was made under other rules, or is personal');
    const fetch = async (signal: Signal): Promise<OriginResponse> => {
      const startedAt = clock.monotonic();
      const request = underRules(resolved, resolved.path, headers);
      const response = await origin.fetch({
        ...request,
        method: 'GET',
        fills: 'resource',
        network: from,
        signal,
      });
      if (!isServerError(response.status)) fetchTimes.firstByte(site.id, clock.monotonic() - startedAt);
      return response;
    };
    return new CarriedResponse(fetch, clock, 2 * fetchTimes.origin(site.id).roundTripMs + PAUSE_MS, closed);
  }
}
