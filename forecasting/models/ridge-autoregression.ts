import type { Model, ModelRequest } from './model.ts';
import { accumulateGram, solveRidge } from './regression.ts';

export interface RidgeOptions {
  readonly name: string;
  /** Lags in steps for the given seasons, ascending. Empty if the model does not support them. */
  readonly lags: (seasons: readonly number[]) => readonly number[];
  /** Penalty, as a share of the mean of the diagonal of the Gram matrix. */
  readonly ridge: number;
  /** Weight of a step relative to the next one. Below 1, recent steps count more. */
  readonly discount: number;
}

/** Minimum number of steps per lag. With fewer, the regression overfits. */
const ROWS_PER_LAG = 3;
/** Maximum ratio of a forecast's deviation from the mean to the largest known deviation. Higher ones have diverged. */
const DIVERGED = 8;

/**
 * Autoregression on seasonal lags with an L2 penalty (Hoerl and Kennedy 1970), iterated over the horizon. Each origin
 * continues the Gram matrix of the previous one.
 */
export function ridgeAutoregression(options: RidgeOptions): Model {
  return {
    name: options.name,
    needs(seasons) {
      const lags = options.lags(seasons);
      return (lags.at(-1) ?? Number.POSITIVE_INFINITY) + ROWS_PER_LAG * lags.length;
    },
    forecast({ values, origins, horizon, seasons }: ModelRequest) {
      const lags = Int32Array.from(options.lags(seasons));
      const size = lags.length;
      const longest = Math.max(...lags);
      const stride = size + 1;
      const [first = 0] = origins;
      // Subtracting the mean replaces an intercept. Only values before the first origin count, so hold-outs stay
      // unknown.
      let center = 0;
      for (let i = 0; i < first; i++) center += values[i]!;
      center /= Math.max(1, first);
      const x = new Float64Array(values.length);
      let largest = 0;
      for (let i = 0; i < x.length; i++) {
        x[i] = values[i]! - center;
        largest = Math.max(largest, Math.abs(x[i]!));
      }
      const bound = DIVERGED * largest;
      const columns = [...lags, 0].map((lag) => ({ of: x, lag }));
      const gram = new Float64Array(stride * stride);
      const work = new Float64Array(stride * stride);
      const penalty = new Float64Array(size);
      const path = new Float64Array(longest + horizon);
      // Rising weights have the same effect as discounting old steps, without scaling the Gram matrix for each origin.
      const weights = new Float64Array(values.length);
      let weight = 1;
      for (let t = longest; t < values.length; t++) {
        weights[t] = weight;
        weight /= options.discount;
      }
      let from = Math.min(longest, first);
      return origins.map((origin) => {
        accumulateGram(gram, columns, from, origin, weights);
        from = origin;
        let trace = 0;
        for (let i = 0; i < size; i++) trace += gram[i * stride + i]!;
        penalty.fill((options.ridge * trace) / size);
        const out = new Float64Array(horizon);
        const solution = solveRidge(gram, size, penalty, work);
        // The forecast of a constant series is its mean.
        if (solution === undefined) return out.fill(trace > 0 ? Number.NaN : center);
        path.set(x.subarray(origin - longest, origin), 0);
        for (let h = 0; h < horizon; h++) {
          let sum = 0;
          for (let j = 0; j < size; j++) sum += solution[j]! * path[longest + h - lags[j]!]!;
          sum = Math.max(-bound, Math.min(bound, sum));
          path[longest + h] = sum;
          out[h] = sum + center;
        }
        return out;
      });
    },
  };
}
