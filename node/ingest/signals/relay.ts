import type { DemandSignal } from '../../../forecasting/signals/signals.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { Key16, PopId, RegionId } from '../../../protocol/core/ids.ts';
import type { Gossip, GossipVerdict } from '../../../protocol/core/ports/gossip.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import {
  type SharedSignal,
  SIGNAL_TOPIC,
  SIGNAL_WAYS,
  SIGNALS_MAX,
  type SignalWay,
} from '../../../protocol/demand/signal.ts';

export interface SignalRelayDeps extends Pick<World, 'clock' | 'demand' | 'metrics'> {
  readonly gossip: Gossip;
  nameOf(pop: PopId): string;
  regions(): readonly RegionId[];
  horizonMs(): number;
  /** Whether signals for a resource may be sent to other PoPs. */
  shareable(key16: Key16): boolean;
  deliver(signals: readonly DemandSignal[]): void;
}

/** Rate limit per sending PoP. Further signals are dropped. */
const RATE = { perSecond: 10, burst: 600 };
/** Maximum number of PoPs whose rate is tracked; more than any cluster has. */
const AUTHORS_MAX = 1_024;
/** How far in the future a signal may be dated, demand ms, to allow for clock skew. */
const AHEAD_MS = 300_000;

/**
 * Gossips signals received by webhook or RPC, because the forecast of a single PoP cannot change the cluster's
 * decision. Signals from public feeds are not relayed, since every PoP can subscribe to those. Each sender counts as a
 * separate source (`webhook@fra1`), with its own trust and rate limit.
 */
export class SignalRelay {
  readonly #deps: SignalRelayDeps;
  readonly #allowances = new BoundedMap<PopId, TokenBucket>(AUTHORS_MAX);

  constructor(deps: SignalRelayDeps) {
    this.#deps = deps;
    deps.gossip.subscribe(SIGNAL_TOPIC, (author, shared) => this.#receive(author, shared));
  }

  /** Publishes the signals that this PoP received by webhook or RPC. Never throws. */
  async tell(signals: readonly DemandSignal[]): Promise<void> {
    const { gossip, metrics, shareable } = this.#deps;
    const shared = signals.flatMap(({ source, key16, site, strength, at, region }): SharedSignal[] => {
      const way = SIGNAL_WAYS.find((one) => one === source);
      return way === undefined || !shareable(key16) ? [] : [{ way, key16, site, strength, at, region }];
    });
    for (let from = 0; from < shared.length; from += SIGNALS_MAX) {
      await gossip
        .publish(SIGNAL_TOPIC, shared.slice(from, from + SIGNALS_MAX))
        .catch((error: unknown) =>
          metrics.count('gossip_failures_total', { topic: 'signal', code: codeOf(error) }),
        );
    }
  }

  #receive(author: PopId, shared: readonly SharedSignal[]): GossipVerdict {
    const { demand, horizonMs, regions, nameOf, metrics, deliver } = this.#deps;
    const now = demand.now();
    const name = nameOf(author);
    const source = (way: SignalWay) => `${way}@${name}`;
    const fresh = shared.filter(
      ({ at, region }) =>
        at > now - horizonMs() &&
        at <= now + AHEAD_MS &&
        (region === undefined || regions().includes(region)),
    );
    const taken = fresh.slice(0, this.#allowed(author, fresh.length));
    metrics.count('signals_heard_total', { outcome: 'taken' }, taken.length);
    metrics.count('signals_heard_total', { outcome: 'refused' }, shared.length - taken.length);
    if (taken.length > 0) {
      deliver(
        taken.map(({ way, key16, site, strength, at, region }) => ({
          source: source(way),
          key16,
          site,
          strength,
          at,
          ...(region !== undefined && { region }),
        })),
      );
    }
    return { verdict: 'accept' };
  }

  /** Takes up to `wanted` tokens from the author's rate limit and returns their number. */
  #allowed(author: PopId, wanted: number): number {
    const now = this.#deps.clock.monotonic();
    const allowance = this.#allowances.get(author) ?? new TokenBucket(RATE, now);
    this.#allowances.set(author, allowance);
    const allowed = Math.min(wanted, Math.floor(allowance.available(now)));
    allowance.spend(now, allowed);
    return allowed;
  }
}
