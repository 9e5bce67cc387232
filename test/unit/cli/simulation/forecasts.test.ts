import { expect, it } from 'vitest';
import { Forecasts } from '../../../../node/cli/simulation/forecasts.ts';

it('A short replay forecasts every file with steady demand, as the daemon does', () => {
  const forecasts = new Forecasts(1, 0, 30);
  for (let window = 1; window <= 20; window += 1) {
    for (let file = 0; file < 40; file += 1) forecasts.count(file, 0);
    forecasts.update(30 * window, (summary) => summary);
  }
  expect(forecasts.at(0)).toHaveLength(40);
});
