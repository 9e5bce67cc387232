import {
  CLOCK_ERROR_MS,
  CLOCK_REMEDY,
  clockErrorOf,
  OtherClock,
  SKEW_MAX_MS,
} from '../../../protocol/admin/monitoring/clock-check.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import { span } from '../../platform/terminal.ts';

/** Maximum number of peers that are compared. */
const PEERS_MAX = 64;
const UNITS_MS = [3_600_000, 60_000, 10_000, 1_000];

/** Compares the clock of this PoP with those of its peers and origins. All origins together have one vote. */
export class Clocks {
  readonly #clock: Clock;
  readonly #origins: OtherClock;
  readonly #peers = new BoundedMap<PopId, OtherClock>(PEERS_MAX);

  constructor(clock: Clock, origins: OtherClock) {
    this.#clock = clock;
    this.#origins = origins;
  }

  /** Records the time in a report that has just arrived, Unix ms. */
  reported(pop: PopId, time: number): void {
    const other = this.#peers.get(pop) ?? new OtherClock(this.#clock);
    other.add(time);
    this.#peers.set(pop, other);
  }

  /** Returns the time by which this clock is ahead, ms. Undefined if there is nothing to compare with. */
  aheadMs(): number | undefined {
    return clockErrorOf([this.#origins, ...this.#peers.values()].flatMap((other) => other.aheadMs() ?? []));
  }

  *problems(): Iterable<Problem> {
    const aheadMs = this.aheadMs() ?? 0;
    const errorMs = Math.abs(aheadMs);
    const peers = [...this.#peers.values()].filter((other) => other.aheadMs() !== undefined);
    const isSteady = 2 * peers.filter((other) => other.keepsDisagreeing).length > peers.length;
    if (errorMs <= (isSteady ? SKEW_MAX_MS : CLOCK_ERROR_MS)) return;
    const unitMs = UNITS_MS.find((ms) => errorMs > 2 * ms) ?? 1;
    const error = `${span(unitMs * Math.round(errorMs / unitMs))} ${aheadMs > 0 ? 'ahead of' : 'behind'}`;
    yield peers.length > 0
      ? problem('CLOCK_WRONG', `the clock is ${error} the other PoPs`, CLOCK_REMEDY)
      : problem('CLOCK_WRONG', `the clock is ${error} the origin`, `${CLOCK_REMEDY}; check the origin, too`);
  }
}
