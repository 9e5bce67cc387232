import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../../protocol/core/bounded-map.ts';
import { codeOf } from '../../../../protocol/core/errors.ts';
import type { Key16, PopId, SiteId } from '../../../../protocol/core/ids.ts';
import type { Streams } from '../../../../protocol/core/ports/streams.ts';
import type { World } from '../../../../protocol/core/ports/world.ts';
import { isSizeOfHead } from '../../../../protocol/core/slices.ts';
import { areStorable } from '../../../../protocol/core/wire/http-metadata.ts';
import type { FetchTimes } from '../../../../protocol/placement/fetch-times.ts';
import { fastestShield, isNear, type Shield } from '../../../../protocol/placement/miss-cost.ts';
import type { SizeGuesses } from '../../../../protocol/placement/size-guesses.ts';
import { OCCUPIED_MS } from '../../../../protocol/replication/inline-bodies.ts';
import {
  ORIGIN_TIME_PROTOCOL,
  type OriginTime,
  SHIELD_HOLD_MS,
  SHIELD_PIECE_BYTES,
  SHIELD_PROTOCOL,
  type ShieldCall,
} from '../../../../protocol/replication/shield.ts';
import type { Audience } from '../../../../protocol/sites/audience.ts';
import type { Resolved } from '../../admission/request.ts';
import type { ShieldFinder, ShieldRoute } from '../../cache/cluster.ts';
import type { Fields } from '../../semantics/fields.ts';
import { mayBeShielded, usesShields } from './eligibility.ts';
import { fetchThrough } from './shielded-response.ts';

/** Round trip of an origin below which no shield can pay for its work, ms. */
const DISTANT_MS = 40;
/**
 * Interval at which PoPs are asked for their time to an origin, real ms. It starts short and doubles, because the first
 * times include handshakes. A shield that fails is skipped until the next survey.
 */
const SURVEY_MS = { first: 2_000, most: 30_000 };
const ASKED_MAX = 6;
/** Time that a call may take in addition to its round trips and the wait for the origin, real ms. */
const GRACE_MS = 2_000;
/** Deadline of a call for more of a body. Giving it up costs the client its response. */
const BODY_DEADLINE_MS = 30_000;
const HEAD_MS = 120_000;
/** Stored files with similar URLs that are needed to expect a response that is small, and can be stored. */
const SIMILAR_MIN = 3;
/** Errors of a shield's own request after which the origin has not responded, so that this PoP may try itself. */
const RETRIED = new Set(['ORIGIN_UNREACHABLE', 'ORIGIN_BUSY']);
const SITES_MAX = 4_096;

export interface ShieldsDeps extends Pick<World, 'clock' | 'metrics' | 'random'> {
  readonly streams: Streams;
  readonly audience: Audience;
  readonly fetchTimes: FetchTimes;
  readonly sizeGuesses: SizeGuesses;
  /** The size that other PoPs have announced for a resource. */
  sizeAtHolders(key16: Key16): number | undefined;
  nameOf(pop: PopId): string | undefined;
}

interface Survey {
  /** Monotonic ms. */
  readonly until: number;
  readonly intervalMs: number;
  readonly times: Map<PopId, OriginTime>;
}

/**
 * Sends misses through a PoP near the origin, if that is faster. Connections between PoPs are warm, while a body from
 * a distant origin takes a round trip for each doubling of its size.
 */
export class Shields implements ShieldFinder {
  readonly #deps: ShieldsDeps;
  readonly #surveys = new BoundedMap<SiteId, Survey>(SITES_MAX);
  #lastId: number | undefined;

  constructor(deps: ShieldsDeps) {
    this.#deps = deps;
  }

  routeFor(resolved: Resolved, headers: Fields): ShieldRoute | undefined {
    const { fetchTimes, sizeGuesses, sizeAtHolders, clock, audience } = this.#deps;
    const { site, key, key16 } = resolved;
    if (!usesShields(site) || (fetchTimes.of(site.id).roundTripMs ?? 0) < DISTANT_MS) return undefined;
    const survey = this.#surveys.get(site.id);
    // This request then goes directly, or the PoP would never learn that its own way has become faster.
    if (!survey || clock.monotonic() >= survey.until) return void this.#survey(site, survey);
    const { times } = survey;
    const known = sizeAtHolders(key16);
    const sizes = known === undefined ? sizeGuesses.recent(key) : [known];
    if (isSizeOfHead(known) || (known === undefined && sizes.length < SIMILAR_MIN)) return undefined;
    const origin = fetchTimes.origin(site.id);
    const usable = audience.peers(site);
    const shields = [...times]
      .filter(([pop]) => usable.includes(pop))
      .map(([pop, time]) => ({ pop, peer: fetchTimes.peer(pop), origin: { ...origin, ...time } }));
    const shield = fastestShield(shields, origin, sizes);
    if (!shield || !mayBeShielded(resolved, headers) || !areStorable(headers)) return undefined;
    return this.#through(shield, resolved, headers, () => times.delete(shield.pop));
  }

  #through(
    { pop, peer }: Shield & { readonly pop: PopId },
    { key, effectiveRules }: Resolved,
    headers: Fields,
    failed: () => void,
  ): ShieldRoute {
    const { streams, clock, metrics, random, nameOf } = this.#deps;
    // A shield may still know the requests from before a restart of this PoP.
    const id = (this.#lastId ?? random.uint32()) + 1;
    this.#lastId = id;
    let deadlineMs = SHIELD_HOLD_MS + 4 * peer.roundTripMs + GRACE_MS;
    const link = {
      call: (step: ShieldCall['step']) => streams.call(pop, SHIELD_PROTOCOL, { id, step }, { deadlineMs }),
      window: Math.floor(OCCUPIED_MS / (peer.byteMs * SHIELD_PIECE_BYTES)),
      headMs: HEAD_MS,
    };
    return {
      shield: { pop, name: nameOf(pop) ?? pop },
      fetch: async (signal) => {
        try {
          const response = await fetchThrough(
            link,
            { key, configHash: effectiveRules.configHash, headers },
            signal,
            clock,
          );
          deadlineMs = BODY_DEADLINE_MS;
          metrics.count('shielded_requests_total', { outcome: 'answered' });
          return response;
        } catch (error) {
          const code = codeOf(error);
          if (code === 'CANCELLED') throw error;
          metrics.count('shielded_requests_total', { outcome: code });
          failed();
          if (code.startsWith('ORIGIN_') && !RETRIED.has(code)) throw error;
          return undefined;
        }
      },
    };
  }

  /** Asks the likely shields in the background. */
  #survey(site: Site, last: Survey | undefined): void {
    const { clock, audience, streams, fetchTimes } = this.#deps;
    const { firstByteMs, roundTripMs } = fetchTimes.origin(site.id);
    // A PoP beside the origin is about as far away as the origin.
    const offsetOf = (pop: PopId) => Math.abs(fetchTimes.peer(pop).roundTripMs - roundTripMs);
    const isBetween = (pop: PopId) =>
      !isNear(fetchTimes.peer(pop)) && fetchTimes.peer(pop).roundTripMs < firstByteMs;
    const candidates = audience
      .peers(site, SHIELD_PROTOCOL)
      .filter(isBetween)
      .sort((a, b) => offsetOf(a) - offsetOf(b))
      .slice(0, ASKED_MAX);
    const times = new Map([...(last?.times ?? [])].filter(([pop]) => candidates.includes(pop)));
    for (const pop of candidates)
      void streams
        .call(pop, ORIGIN_TIME_PROTOCOL, site.id, { deadlineMs: GRACE_MS })
        .catch(() => undefined)
        .then((time) => (time ? times.set(pop, time) : times.delete(pop)));
    const intervalMs = last ? Math.min(SURVEY_MS.most, 2 * last.intervalMs) : SURVEY_MS.first;
    this.#surveys.set(site.id, { until: clock.monotonic() + intervalMs, intervalMs, times });
  }
}
