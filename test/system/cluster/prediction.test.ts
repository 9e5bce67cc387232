import { describe, expect, it } from 'vitest';
import { measureAndPredict } from './prediction.ts';
import { measureAndPredictVideos } from './video-prediction.ts';

// Worth depends on measured latencies, so other tests on the same cores would change what the PoPs evict.
describe('presage simulate', () => {
  it('predicts the hit ratio and origin traffic of five daemons with limited storage', async () => {
    const { measured, predicted } = await measureAndPredict();
    console.log(`Hit ratio: ${measured.hitRatio} measured, ${predicted.hitRatio} predicted`);
    expect(Math.abs(measured.hitRatio - predicted.hitRatio)).toBeLessThanOrEqual(0.03);
    expect(Math.abs(measured.originBytes / predicted.originBytes - 1)).toBeLessThanOrEqual(0.1);
  });

  it('predicts the hit ratio and origin traffic of three daemons that serve videos', async () => {
    const { measured, predicted } = await measureAndPredictVideos();
    const { hitRatio, originBytes, startMs } = predicted;
    console.log('Measured:', measured, 'Predicted:', { hitRatio, originBytes, startMs: startMs?.mean });
    expect(Math.abs(measured.hitRatio - hitRatio)).toBeLessThanOrEqual(0.1);
    expect(Math.abs(measured.originBytes / originBytes - 1)).toBeLessThanOrEqual(0.1);
  }, 240_000);
});
