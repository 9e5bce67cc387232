import { bestFit, type Model } from './model.ts';

/** Possible smoothing constants. The model uses those with the lowest one-step error before the first origin. */
const LEVELS = [0.003, 0.02] as const;
const SEASONS = [0.1, 0.3] as const;
const CORRECTIONS = [0.6, 0.9] as const;
const GRID = LEVELS.flatMap((level) =>
  SEASONS.flatMap((season) => CORRECTIONS.map((correction): Constants => [level, season, correction])),
);

/**
 * Exponential smoothing with one or two additive seasons and a first-order correction of the last error (Taylor 2003,
 * the additive form of Holt-Winters with damped level). With logarithms, it is the multiplicative form. The constants
 * come from a small grid, because more precise ones do not improve forecasts.
 */
export const doubleSeasonalSmoothing: Model = {
  name: 'ets-slow',
  needs: (seasons) => {
    const longest = seasons.at(-1);
    return longest === undefined ? Number.POSITIVE_INFINITY : longest * 2;
  },
  forecast(request) {
    const [first = 0] = request.origins;
    const start = initial(request.values, request.seasons);
    const chosen = bestFit(GRID, (constants) => run(copy(start), request.values, first, constants));
    return request.origins.map((origin) => {
      run(start, request.values, origin, chosen);
      return ahead(start, request.horizon, chosen[2]);
    });
  },
};

/** Constants of level, seasons and correction. */
type Constants = readonly [level: number, season: number, correction: number];

interface State {
  at: number;
  level: number;
  /** Last one-step error. A decreasing part of it is added to the next forecasts. */
  residual: number;
  readonly short: Float64Array;
  /** A single zero if there is no second season. */
  readonly long: Float64Array;
  shortAt: number;
  longAt: number;
}

const copy = (state: State): State => ({ ...state, short: state.short.slice(), long: state.long.slice() });

/** State after the first long season, from its means. */
function initial(values: Float64Array, seasons: readonly number[]): State {
  const [season = 1, ...longer] = seasons;
  const length = longer.at(-1) ?? 1;
  const start = longer.length > 0 ? length : season;
  const short = new Float64Array(season);
  const long = new Float64Array(length);
  let level = 0;
  for (let i = 0; i < start; i++) level += values[i]! / start;
  const rounds = Math.floor(start / season);
  for (let i = 0; i < rounds * season; i++) short[i % season]! += (values[i]! - level) / rounds;
  if (length > 1) for (let i = 0; i < length; i++) long[i] = values[i]! - level - short[i % season]!;
  return { at: start, level, residual: 0, short, long, shortAt: start % season, longAt: start % length };
}

/** Advances the state to `to`. Returns the mean squared one-step error after the first two seasons. */
function run(state: State, values: Float64Array, to: number, [alpha, gamma, phi]: Constants): number {
  const { short, long } = state;
  const settled = 2 * Math.max(short.length, long.length);
  const double = long.length > 1;
  let { level, residual, shortAt, longAt } = state;
  let error = 0;
  for (let t = state.at; t < to; t++) {
    const e = values[t]! - level - short[shortAt]! - long[longAt]!;
    // Only the part of the error that the last one did not predict changes level and seasons.
    const news = e - phi * residual;
    if (t >= settled) error += news * news;
    level += alpha * news;
    short[shortAt]! += gamma * news;
    if (double) long[longAt]! += gamma * news;
    residual = e;
    if (++shortAt === short.length) shortAt = 0;
    if (++longAt === long.length) longAt = 0;
  }
  const counted = to - Math.max(settled, state.at);
  state.at = to;
  state.level = level;
  state.residual = residual;
  state.shortAt = shortAt;
  state.longAt = longAt;
  return counted > 0 ? error / counted : 0;
}

function ahead({ level, residual, short, long, shortAt, longAt }: State, horizon: number, phi: number) {
  const out = new Float64Array(horizon);
  let echo = residual;
  for (let h = 0; h < horizon; h++) {
    echo *= phi;
    out[h] = level + short[(shortAt + h) % short.length]! + long[(longAt + h) % long.length]! + echo;
  }
  return out;
}
