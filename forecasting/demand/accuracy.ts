import type { Key16, RegionId } from '../../protocol/core/ids.ts';
import type { Summary } from '../../protocol/demand/summary.ts';
import type { DemandForecast } from './history.ts';

/** Accuracy of forecasts for one time span. */
export interface StepAccuracy {
  /** `next`: the window after the forecast. `horizon`: the whole planning horizon. */
  readonly step: 'next' | 'horizon';
  /** Number of forecasts that were compared with actual demand. */
  readonly samples: number;
  /** MASE (Hyndman and Koehler 2006): mean absolute error relative to that of the naive forecast. */
  readonly error: number | null;
  /**
   * Weighted absolute percentage error: sum of absolute errors relative to the sum of actual requests, if any.
   */
  readonly wape: number | null;
  /** Sum of forecast − actual, relative to the sum of actual requests. */
  readonly bias: number | null;
  /** Share of actual values within the upper quantile; `null` for `next`, which has no quantile. */
  readonly coverage: number | null;
  /** Twice the pinball loss of the quantile, relative to the sum of actual requests (weighted quantile loss). */
  readonly pinball: number | null;
  /** The sums behind `wape` and `error`, with which rows can be combined. */
  readonly sums: Pick<AccuracySums, 'absolute' | 'actual' | 'scaled' | 'naive'>;
}

/**
 * Accuracy of one model for series of one class in one region. The figures are those of the next window, except
 * `coverage` and `pinball`, which are those of the horizon: `null` until one has passed.
 */
export interface AccuracyRow extends Omit<StepAccuracy, 'step' | 'sums'> {
  readonly model: string;
  /** Class of the series, see `DemandClass`. */
  readonly class: string;
  readonly region: RegionId;
  readonly steps: readonly StepAccuracy[];
}

/** Sums over all evaluated forecasts for one time span. */
export interface AccuracySums {
  samples: number;
  absolute: number;
  /** Absolute errors of the forecast and of the naive one, for series with a previous value. */
  scaled: number;
  naive: number;
  signed: number;
  actual: number;
  covered: number;
  pinball: number;
}

/** The sums of one row of `Accuracy`, for the database. */
export interface AccuracyTally {
  readonly model: string;
  readonly class: string;
  readonly region: RegionId;
  readonly next: Readonly<AccuracySums>;
  readonly horizon: Readonly<AccuracySums>;
}

/** Tallies that were changed and deleted since the last call, by their ids. */
export interface AccuracyChanges {
  readonly rows: readonly (readonly [id: string, tally: AccuracyTally])[];
  readonly gone: readonly string[];
}

interface Tally extends AccuracyTally {
  readonly id: string;
  readonly next: AccuracySums;
  readonly horizon: AccuracySums;
}

interface OpenForecast {
  readonly forecast: DemandForecast;
  readonly region: RegionId;
}

interface Horizon extends OpenForecast {
  readonly until: number;
  /** Requests in the previous horizon, if known. */
  readonly before: number | undefined;
  actual: number;
}

/** Number of samples after which all sums are halved, so that the accuracy is that of recent forecasts. */
const MEMORY = 20_000;
/** Maximum number of forecasts that are evaluated over the full horizon at a time. */
const HORIZONS_MAX = 5_000;
/** Maximum number of rows: pairs of models, times classes, times regions. Evicts the one with the fewest samples. */
const TALLIES_MAX = 2_048;
const MILLI = 1_000;

/**
 * Compares forecasts with actual demand: all of them for the next window, up to `HORIZONS_MAX` at a time for the full
 * horizon.
 */
export class Accuracy {
  readonly #level: number;
  readonly #tallies = new Map<string, Tally>();
  readonly #horizons = new Map<string, Horizon>();
  #forecasts = new Map<string, OpenForecast>();
  /** Actual requests by series, in the current window and in the previous one. */
  #actual = new Map<string, number>();
  #before = new Map<string, number>();
  #changed = new Set<Tally>();
  #gone = new Set<string>();

  /** `level`: that of the upper quantile of the forecasts. */
  constructor(level = 0.9) {
    this.#level = level;
  }

  /** Adds the requests in a window of any PoP. */
  addActuals({ resources }: Pick<Summary, 'resources'>): void {
    for (const { key16, regions } of resources) {
      for (const { region, count } of regions) {
        const id = key16 + region;
        this.#actual.set(id, (this.#actual.get(id) ?? 0) + count);
        const horizon = this.#horizons.get(id);
        if (horizon) horizon.actual += count;
      }
    }
  }

  /** Evaluates the forecasts for the window that has ended, and stores those for the next one. */
  next(
    forecasts: Iterable<{ forecast: DemandForecast; key16: Key16; region: RegionId }>,
    now: number,
    horizonMs: number,
  ): void {
    for (const [id, { forecast, region }] of this.#forecasts) {
      const { next } = this.#tally(forecast, region);
      addSample(next, forecast.next / MILLI, this.#actual.get(id) ?? 0, this.#before.get(id) ?? 0);
    }
    const ended = this.#evaluateHorizons(now);
    this.#before = this.#actual;
    this.#actual = new Map();
    this.#forecasts = new Map();
    for (const { forecast, region } of forecasts) {
      const { id } = forecast;
      this.#forecasts.set(id, { forecast, region });
      if (this.#horizons.has(id) || this.#horizons.size >= HORIZONS_MAX) continue;
      this.#horizons.set(id, { forecast, region, until: now + horizonMs, before: ended.get(id), actual: 0 });
    }
  }

  /** Rows with most samples first. */
  rows(): AccuracyRow[] {
    return [...this.#tallies.values()]
      .map((tally): AccuracyRow => {
        const next = stepOf('next', tally.next);
        const horizon = stepOf('horizon', tally.horizon);
        return {
          model: tally.model,
          class: tally.class,
          region: tally.region,
          samples: next.samples,
          error: next.error,
          wape: next.wape,
          bias: next.bias,
          coverage: horizon.coverage,
          pinball: horizon.pinball,
          steps: [next, horizon],
        };
      })
      .sort((a, b) => b.samples - a.samples);
  }

  /** Returns the changes since the last call, for the database. */
  takeChanged(): AccuracyChanges {
    const rows = [...this.#changed].map(
      ({ id, next, horizon, ...names }) =>
        [id, { ...names, next: { ...next }, horizon: { ...horizon } }] as const,
    );
    const gone = [...this.#gone];
    this.#changed = new Set();
    this.#gone = new Set();
    return { rows, gone };
  }

  /** Restores stored tallies, at most `TALLIES_MAX`. */
  restore(tallies: Iterable<AccuracyTally>): void {
    for (const { model, class: kind, region, next, horizon } of tallies) {
      if (this.#tallies.size >= TALLIES_MAX) return;
      const id = idOf(model, kind, region);
      this.#tallies.set(id, { id, model, class: kind, region, next: { ...next }, horizon: { ...horizon } });
    }
  }

  /** Forgets the forecasts whose horizon has not ended, without scoring them. */
  abandonHorizons(): void {
    this.#horizons.clear();
  }

  /** Evaluates the forecasts whose horizon has passed. Returns the actual requests by series. */
  #evaluateHorizons(now: number): Map<string, number> {
    const ended = new Map<string, number>();
    for (const [id, { forecast, until, region, before, actual }] of this.#horizons) {
      if (now < until) continue;
      this.#horizons.delete(id);
      ended.set(id, actual);
      const { horizon } = this.#tally(forecast, region);
      const upper = forecast.upper / MILLI;
      const over = actual - upper;
      horizon.covered += over <= 0 ? 1 : 0;
      horizon.pinball += over > 0 ? this.#level * over : (this.#level - 1) * over;
      addSample(horizon, forecast.mean / MILLI, actual, before);
    }
    return ended;
  }

  #tally({ model, class: kind }: DemandForecast, region: RegionId): Tally {
    const id = idOf(model, kind, region);
    let tally = this.#tallies.get(id);
    if (tally === undefined) {
      if (this.#tallies.size >= TALLIES_MAX) this.#drop();
      tally = { id, model, class: kind, region, next: noSums(), horizon: noSums() };
      this.#tallies.set(id, tally);
      this.#gone.delete(id);
    }
    this.#changed.add(tally);
    return tally;
  }

  #drop(): void {
    let least: Tally | undefined;
    let fewest = Number.POSITIVE_INFINITY;
    for (const tally of this.#tallies.values()) {
      const { next, horizon } = tally;
      if (next.samples + horizon.samples >= fewest) continue;
      fewest = next.samples + horizon.samples;
      least = tally;
    }
    if (least === undefined) return;
    this.#tallies.delete(least.id);
    this.#changed.delete(least);
    this.#gone.add(least.id);
  }
}

const idOf = (model: string, kind: string, region: RegionId) => `${model}\0${kind}\0${region}`;

const noSums = (): AccuracySums => ({
  samples: 0,
  absolute: 0,
  scaled: 0,
  naive: 0,
  signed: 0,
  actual: 0,
  covered: 0,
  pinball: 0,
});
const KEYS = Object.keys(noSums()) as readonly (keyof AccuracySums)[];

function addSample(sums: AccuracySums, expected: number, actual: number, before: number | undefined): void {
  const error = Math.abs(expected - actual);
  sums.samples += 1;
  sums.absolute += error;
  if (before !== undefined) {
    sums.scaled += error;
    sums.naive += Math.abs(before - actual);
  }
  sums.signed += expected - actual;
  sums.actual += actual;
  if (sums.samples >= MEMORY) for (const key of KEYS) sums[key] /= 2;
}

function stepOf(step: StepAccuracy['step'], sums: AccuracySums): StepAccuracy {
  const over = (part: number) => (sums.actual > 0 ? part / sums.actual : null);
  return {
    step,
    samples: Math.floor(sums.samples),
    // Without errors of the naive forecast, MASE is undefined.
    error: sums.naive > 0 ? sums.scaled / sums.naive : null,
    wape: over(sums.absolute),
    bias: over(sums.signed),
    coverage: step === 'horizon' && sums.samples > 0 ? sums.covered / sums.samples : null,
    pinball: step === 'horizon' ? over(2 * sums.pinball) : null,
    sums: { absolute: sums.absolute, actual: sums.actual, scaled: sums.scaled, naive: sums.naive },
  };
}
