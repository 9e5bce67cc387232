import { systemClock } from '../../../../node/platform/clock.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { VirtualDatabase } from '../../../sim/world/database.ts';
import { describeDatabase } from './suite.ts';

describeDatabase('the simulated disk', async () => {
  const database = new VirtualDatabase();
  const random = seededRandom(1);
  return {
    open: async () =>
      database.open({ clock: systemClock, random, conditions: () => ({ minMs: 0, maxMs: 3 }) }),
    dispose: async () => undefined,
  };
});
