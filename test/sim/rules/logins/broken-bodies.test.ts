import { expect, it } from 'vitest';
import { drawPlot } from './draw.ts';
import { judge } from './oracle/judge.ts';
import type { Page, Step } from './plot.ts';
import { simulate } from './simulation.ts';

// Drawn plots rarely change a page just while a crowd waits for a body that breaks off.
it.each(['cut', 'stall'] as const)(
  'completes the waiters of a changing page after the fault %s',
  async (fault) => {
    const drawn = drawPlot(1, 3);
    const page: Page = {
      ...drawn.pages[0]!,
      logins: [],
      rule: {},
      guestStatus: 200,
      guestHeaders: { 'cache-control': 'max-age=600' },
      etag: 'weak',
      hasLength: true,
      bytes: 900_000,
      thinkMs: 1_000,
      pieceMs: 200,
    };
    const crowd = [1, 2, 3, 4, 5, 6].map(
      (id): Step => ({
        type: 'visit',
        at: id,
        page,
        person: { id, pop: id % 3, has: [] },
        method: 'GET',
        headers: {},
      }),
    );
    const steps: Step[] = [{ type: 'fault', fault, at: 0, page }, ...crowd, { type: 'edit', at: 900, page }];
    const recording = await simulate({
      ...drawn,
      site: { shield: 'home' },
      refusedPop: undefined,
      pages: [page],
      steps,
    });
    expect(judge(recording).map(({ what }) => what)).toEqual([]);
  },
);
