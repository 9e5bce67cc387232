import { BurstDetector, FAST_BURSTS } from '../../../forecasting/signals/bursts.ts';
import { Signals } from '../../../forecasting/signals/signals.ts';
import type { EvictionOrder } from '../../../node/cli/simulation/eviction-order.ts';
import { keyOf, resourceOf, SITE } from '../../../node/cli/simulation/forecasts.ts';
import { PresagePolicy } from '../../../node/cli/simulation/presage.ts';
import type { Replay } from '../../../node/cli/simulation/replay.ts';
import type { RegionId } from '../../../protocol/core/ids.ts';
import type { ReplicationOrder, Utility } from '../../../protocol/placement/utility.ts';

/** As in the daemon: the time for which a burst is expected to last, that of its report, the epoch and the horizon, s. */
const BURST_S = 60;
const REPORT_S = 0.3;
const EPOCH_S = 30;
const HORIZON_S = 7_200;

/** Presage with a part of each PoP replaced, because the product has no switch for it. */
export class Altered extends PresagePolicy {
  readonly #alter: (utility: Utility) => void;

  constructor(alter: (utility: Utility) => void) {
    super();
    this.#alter = alter;
  }

  override createOrder(pop: number, replay: Replay): EvictionOrder {
    const order = super.createOrder(pop, replay);
    this.#alter(this.pops[pop]!);
    return order;
  }
}

function copy(replay: Replay, pop: number, utility: Utility, order: ReplicationOrder | undefined): void {
  if (!order) return;
  replay.copy(pop, order.resource);
  utility.copied(order, replay.now);
}

/** Presage with the daemon's detector of bursts, which `simulate` leaves out. */
export class WithBursts extends PresagePolicy {
  readonly #detector = new BurstDetector(FAST_BURSTS);
  /** Requests in this second, by resource and PoP. */
  readonly #counts = new Map<string, number>();

  override requested(index: number, replay: Replay): void {
    super.requested(index, replay);
    const [resource, reporter] = [replay.trace.resource[index]!, replay.trace.pop[index]!];
    const id = `${resource} ${reporter}`;
    const before = this.#counts.get(id) ?? 0;
    this.#counts.set(id, before + 1);
    if (before > 0) return;
    replay.schedule(Math.floor(replay.now) + 1, () => {
      const count = this.#counts.get(id) ?? 0;
      this.#counts.delete(id);
      if (this.#detector.step(id, 1_000 * replay.now, count) !== 'rise') return;
      const requests = (count * BURST_S) / this.pops.length;
      replay.schedule(replay.now + REPORT_S, () => {
        for (const [pop, utility] of this.pops.entries())
          if (pop !== reporter)
            copy(replay, pop, utility, utility.burst(resource, reporter + 1, requests, replay.now));
      });
    });
  }
}

/** A post that links to a resource, at a time in s. */
export interface Post {
  readonly at: number;
  readonly resource: number;
}

/** Presage whose only forecasts are those that the daemon derives from signals. */
export class WithSignals extends PresagePolicy {
  /** Latest first. */
  readonly #posts: Post[];
  readonly #signals = new Signals({
    regions: () => this.pops.map((_, pop) => String(pop) as RegionId),
    horizonMs: () => 1_000 * HORIZON_S,
  });
  #epochEnd = 0;

  constructor(posts: readonly Post[]) {
    super({ hasForecasts: false });
    this.#posts = posts.toSorted((a, b) => b.at - a.at);
  }

  override advance(nowS: number, replay: Replay): void {
    super.advance(nowS, replay);
    if (nowS < this.#epochEnd) return;
    this.#epochEnd = nowS + EPOCH_S;
    const now = 1_000 * nowS;
    while ((this.#posts.at(-1)?.at ?? nowS) < nowS) {
      const signal = {
        source: 'posts',
        key16: keyOf(this.#posts.pop()!.resource),
        site: SITE,
        strength: 1,
        at: now,
      };
      this.#signals.add(signal, now, () => ({ requests: 0, first: true }));
    }
    this.#signals.evaluate(now);
    const forecasts = this.#signals.forecasts({ now, windowMs: 1_000 * EPOCH_S, level: 0.9 }, () => false);
    for (const [pop, utility] of this.pops.entries()) {
      const rates = forecasts
        .filter(({ region }) => region === String(pop))
        .map(({ key16, mean }) => [resourceOf(key16), mean / 1_000 / HORIZON_S] as const);
      utility.setForecasts(rates, HORIZON_S, nowS);
      for (const [resource] of rates) copy(replay, pop, utility, utility.demandElsewhere(resource, nowS));
    }
  }

  override requested(index: number, replay: Replay): void {
    super.requested(index, replay);
    const key16 = keyOf(replay.trace.resource[index]!);
    const regions = [{ region: String(replay.trace.pop[index]) as RegionId, count: 1, bytes: 0 }];
    this.#signals.addActuals({
      resources: [{ key16, site: SITE, size: 0, kind: 0, group: 0, clients: [0, 0], regions }],
    });
  }
}
