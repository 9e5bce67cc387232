import { describe, expect, it } from 'vitest';
import { run } from '../../bench/predict.ts';

// Worth depends on measured latencies, so other tests on the same cores would change what the PoPs evict.
describe.runIf(process.env.TEST_PREDICTION)('presage simulate', () => {
  it('predicts the hit ratio and origin traffic of five daemons with limited storage', async () => {
    const { ours: measured, peer: predicted, originBytes } = await run({ json: true });
    expect(Math.abs(measured - predicted)).toBeLessThanOrEqual(0.03);
    expect(Math.abs(originBytes.measured / originBytes.predicted - 1)).toBeLessThanOrEqual(0.1);
  });
});
