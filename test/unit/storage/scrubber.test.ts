import { expect, it } from 'vitest';
import { Scrubber, type ScrubberDeps } from '../../../actors/services/storage/scrubber.ts';
import { StepClock, silentLog } from '../../support/step-clock.ts';

it('The regular scrub continues after a restart where it was', async () => {
  const clock = new StepClock();
  const saved = new Map<string, number>();
  const starts: number[] = [];
  const deps = {
    clock,
    log: silentLog,
    bytesPerSecond: 1,
    meta: {
      get: async (key: string) => saved.get(key),
      put: async (key: string, at: number) => saved.set(key, at),
    },
    entries: {
      isCurrent: () => false,
      async *scan({ after = 0 }) {
        starts.push(after);
        for (let place = after + 1; place <= 3; place += 1)
          yield { entries: [{ place }], damaged: [], bytes: 600 };
      },
    },
  } as unknown as ScrubberDeps;
  for (const minutes of [75, 15]) {
    const scrubber = new Scrubber(deps);
    for (let minute = 0; minute < minutes; minute += 1) await clock.advance(60_000);
    scrubber.stop();
  }
  expect([starts, [...saved.values()]]).toEqual([[0, 2], [0]]);
});
