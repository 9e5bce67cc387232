import { expect, it, onTestFinished } from 'vitest';
import { nextIncarnation } from '../../../actors/services/storage/meta.ts';
import { defaultAudience } from '../../../node/daemon/migrations/audience.ts';
import { openLevel } from '../../../node/storage/level.ts';
import { scratch } from '../../e2e/daemon.ts';
import { CountingMetrics, silentLog as log } from '../../support/step-clock.ts';

it.each([
  ['an earlier release', true, 'subscribers'],
  ['this release', false, 'public'],
])('A PoP that %s has set up keeps its audience', async (_, hasRun, audience) => {
  const database = await openLevel(scratch(onTestFinished), { log, metrics: new CountingMetrics() });
  onTestFinished(() => database.close());
  if (hasRun) await nextIncarnation(database, 1);
  expect(await defaultAudience(database, false)).toBe(audience);
  await nextIncarnation(database, 2);
  expect(await defaultAudience(database, true)).toBe(audience);
});
