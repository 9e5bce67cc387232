import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { DemandForecast } from './history.ts';

// The models read whole minutes or hours, and are chosen by their errors on a series's own past. A live segment or a clip that
// is popular for a minute has no such past, and is over before the models notice. Repeating the last period does better there.
//
// So each model competes with that *naive* forecast, over all series that use it. While it loses, the naive one takes its
// place. The model is still scored, and returns when it wins.

/** Factor by which the errors fade with each period. */
const FADE = 0.9;
/** Weight of the samples from which a contest counts. */
const SAMPLES_MIN = 4;
const CONTESTS_MAX = 2_048;
const MILLI = 1_000;

const contestOf = ({ model, class: kind }: DemandForecast): string => `${kind} ${model}`;

/** The contests for one field of the forecasts. Counts are in thousandths. */
class Contests {
  readonly #field: 'next' | 'mean';
  /** `lead` is the absolute error of the naive forecast minus that of the model. */
  readonly #scores = new BoundedMap<string, { lead: number; samples: number }>(CONTESTS_MAX);
  #open: readonly DemandForecast[] = [];
  #actual = new Map<string, number>();
  #previous = new Map<string, number>();

  constructor(field: 'next' | 'mean') {
    this.#field = field;
  }

  count(id: string, requests: number): void {
    const known = this.#actual.get(id);
    if (known !== undefined || this.#field === 'next') this.#actual.set(id, (known ?? 0) + MILLI * requests);
  }

  /** Ends a period, and begins the next one with these forecasts. */
  turn(forecasts: readonly DemandForecast[]): void {
    for (const score of this.#scores.values())
      Object.assign(score, { lead: FADE * score.lead, samples: FADE * score.samples });
    for (const forecast of this.#open) {
      const [actual = 0, previous] = [this.#actual.get(forecast.id), this.#previous.get(forecast.id)];
      if (previous === undefined) continue;
      const { lead = 0, samples = 0 } = this.#scores.get(contestOf(forecast)) ?? {};
      const gain = Math.abs(previous - actual) - Math.abs(forecast[this.#field] - actual);
      this.#scores.set(contestOf(forecast), { lead: lead + gain, samples: samples + 1 });
    }
    this.#open = forecasts;
    this.#previous = this.#actual;
    this.#actual = new Map(forecasts.map(({ id }) => [id, 0]));
  }

  /** Returns the naive forecast if the model is losing to it. */
  replacement(forecast: DemandForecast): number | undefined {
    const { lead = 0, samples = 0 } = this.#scores.get(contestOf(forecast)) ?? {};
    const previous = lead < 0 && samples >= SAMPLES_MIN ? this.#previous.get(forecast.id) : undefined;
    return previous && Math.min(0x7fff_ffff, Math.round(previous));
  }
}

/** Replaces the forecasts of models that lose to repeating the last window, or the last horizon. */
export class NaiveGuard {
  readonly #windows = new Contests('next');
  readonly #horizons = new Contests('mean');
  #horizonEnd = 0;

  count(id: string, requests: number): void {
    this.#windows.count(id, requests);
    this.#horizons.count(id, requests);
  }

  /** Ends a window. Returns the forecasts to use for the next one. Times are demand time, ms. */
  guard(forecasts: readonly DemandForecast[], now: number, horizonMs: number): DemandForecast[] {
    this.#windows.turn(forecasts);
    if (now >= this.#horizonEnd) {
      // A seasonal model would lose a little in each quiet hour, and be out of use just before the peak that it is for.
      // A burst is younger than the last horizon.
      this.#horizons.turn(forecasts.filter((one) => one.class !== 'seasonal' && one.class !== 'burst'));
      this.#horizonEnd = now + horizonMs;
    }
    return forecasts.map((forecast) => {
      const next = this.#windows.replacement(forecast) ?? forecast.next;
      const mean = this.#horizons.replacement(forecast);
      return mean === undefined
        ? { ...forecast, next }
        : { ...forecast, next, mean, model: 'naive', upper: Math.max(mean, forecast.upper) };
    });
  }
}
