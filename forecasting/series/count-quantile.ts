import { normalQuantile } from './intervals.ts';

/** Maximum mean for the exact sum. Above it, the sum takes too long and the approximation is accurate. */
const EXACT_MEAN_MAX = 256;
/** Minimum relative excess of the variance over the mean. Below it, the distribution is treated as Poisson. */
const EXCESS_LEAST = 1e-9;

/**
 * Quantile of a negative binomial distribution with the given mean and variance, or of a Poisson distribution if the
 * variance is not above the mean. Exact for small means, otherwise the cube-root approximation of Wilson and Hilferty
 * (1931). `nearest` returns the count whose cumulative probability is closest to `p`.
 */
export function countQuantile(mean: number, variance: number, p: number, nearest = false): number {
  if (!(mean > 0)) return 0;
  const excess = Math.max(0, variance - mean) / (mean * mean);
  if (mean > EXACT_MEAN_MAX) {
    const relative = excess + 1 / mean;
    const ninth = relative / 9;
    const root = Math.max(0, 1 - ninth + normalQuantile(p) * Math.sqrt(ninth));
    return Math.ceil(mean * root * root * root);
  }
  // Compute each probability from the previous one, which avoids the gamma function.
  const limit = mean + 40 * Math.sqrt(Math.max(variance, mean)) + 40;
  const isPoisson = excess < EXCESS_LEAST;
  const shape = 1 / excess;
  const success = mean / (mean + shape);
  let probability = Math.exp(isPoisson ? -mean : shape * Math.log1p(-success));
  let sum = probability;
  let k = 0;
  while (sum < p && k < limit) {
    k++;
    probability *= isPoisson ? mean / k : (success * (shape + k - 1)) / k;
    sum += probability;
  }
  return nearest && k > 0 && 2 * p < 2 * sum - probability ? k - 1 : k;
}
