import type { Model } from './model.ts';

export interface ProfileOptions {
  readonly name: string;
  /** Weight of a season relative to the next one. */
  readonly discount: number;
  /** Number of recent steps whose ratio to the profile scales the forecast; 0 for no scaling. */
  readonly recent: number;
}

/**
 * Repeats the profile of the longest season: the discounted mean for each position, scaled to the level of the last
 * steps.
 */
export function profile(options: ProfileOptions): Model {
  return {
    name: options.name,
    needs: (seasons) => (seasons.at(-1) ?? Number.POSITIVE_INFINITY) + options.recent,
    forecast: ({ values, origins, horizon, seasons }) =>
      origins.map((origin) => {
        const season = seasons.at(-1) ?? 1;
        const base = new Float64Array(season);
        let total = 0;
        let weight = 1;
        for (let start = origin - season; start >= 0; start -= season) {
          for (let i = 0; i < season; i++) base[i]! += weight * values[start + i]!;
          total += weight;
          weight *= options.discount;
        }
        for (let i = 0; i < season; i++) base[i]! /= total;
        let seen = 0;
        let expected = 0;
        for (let i = 1; i <= options.recent; i++) {
          seen += values[origin - i]!;
          expected += base[season - 1 - ((i - 1) % season)]!;
        }
        const ratio = expected > 0 ? seen / expected : 1;
        const out = new Float64Array(horizon);
        for (let h = 0; h < horizon; h++) out[h] = base[h % season]! * ratio;
        return out;
      }),
  };
}
