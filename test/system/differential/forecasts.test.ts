import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { AutoETS, initSync } from '@bsull/augurs/ets';
import { expect, it } from 'vitest';
import { predictSeries } from '../../../forecasting/series/prediction.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

const HORIZON = 4;
const SERIES_PER_KIND = 10;
/** Maximum difference of the means, as a share of the level. After a spike, augurs' own interval is the tolerance. */
const TOLERANCE = 0.05;

const path = createRequire(import.meta.url).resolve('@bsull/augurs/ets');
initSync({ module: readFileSync(path.replace(/\.js$/, '_bg.wasm')) });

function augurs(values: number[]) {
  const model = new AutoETS(1, 'ZZN');
  try {
    model.fit(values);
    return model.predict(HORIZON, 0.95);
  } finally {
    model.free();
  }
}

const random = seededRandom(1);
const noisy = (length: number) => Array.from({ length }, () => 0.98 + 0.04 * random.float());

/** Each kind has a level, and values relative to it. `presage predict` refuses negative values; models skip them. */
it.each<[string, number, (length: number) => number[]]>([
  ['constant', 123_456_789, (n) => Array(n).fill(1)],
  ['zeros', 1, (n) => Array(n).fill(0)],
  ['zeros, then demand', 50, (n) => [...Array(n).fill(0), ...noisy(40)]],
  ['demand, then zeros', 50, (n) => [...noisy(n), ...Array(40).fill(0)]],
  ['one spike at the end', 100, (n) => [...noisy(n), 50]],
  ['one spike a day ago', 100, (n) => [...noisy(n), 50, ...noisy(22)]],
  ['gaps', 100, (n) => noisy(n).map((value) => (random.float() < 0.2 ? Number.NaN : value))],
  ['negative', 100, (n) => noisy(n).with(-3, -1)],
  ['huge', 5e18, noisy],
  ['tiny', 1e-12, noisy],
  ['short', 100, (n) => noisy(8 + (n % 7))],
])('forecasts as augurs does: %s', (kind, level, generate) => {
  for (let i = 1; i <= SERIES_PER_KIND; i += 1) {
    const relative = generate(50 * i);
    const series = { id: '', startMs: 0, stepMs: 3_600_000, values: relative.map((value) => value * level) };
    const { mean } = predictSeries(series, { horizon: HORIZON, seasons: [24, 168], level: 0.95 });
    // augurs supports neither gaps nor extreme levels.
    const { point, intervals } = augurs(relative.filter((value) => value >= 0));
    for (let h = 0; h < HORIZON; h += 1) {
      const isSpike = kind.includes('spike');
      const tolerance = isSpike ? intervals!.upper[h]! - point[h]! : TOLERANCE;
      expect(Math.abs(mean[h]! / level - point[h]!)).toBeLessThan(tolerance);
      if (isSpike) expect(Math.abs(mean[h]! / level - 1)).toBeLessThan(TOLERANCE);
    }
  }
});
