import { expect, it } from 'vitest';
import { drawBasicPlot } from './draw.ts';
import { judge } from './oracle/judge.ts';
import type { Page, Step } from './plot.ts';
import { simulate } from './simulation.ts';

// Drawn plots rarely change a page just while a crowd waits for a body that breaks off.
it.each(['cut', 'stall'] as const)(
  'completes the waiters of a changing page after the fault %s',
  async (fault) => {
    const drawn = drawBasicPlot(1, 3);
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

it('completes a download although the origin has stalled on a slice that another client requested', async () => {
  const drawn = drawBasicPlot(1, 1);
  const page: Page = {
    ...drawn.pages[0]!,
    logins: [],
    rule: {},
    personal: [],
    guestStatus: 200,
    guestHeaders: { 'cache-control': 'max-age=600' },
    etag: 'common',
    hasLength: true,
    hasRanges: true,
    bytes: 16 << 20,
    thinkMs: 0,
    pieceMs: 2,
  };
  const visit = (id: number, at: number) =>
    ({ type: 'visit', at, page, person: { id, pop: 0, has: [] }, method: 'GET', headers: {} }) satisfies Step;
  const steps: Step[] = [
    { ...visit(1, 0), pauseMs: 1_500 },
    { type: 'fault', fault: 'stall', at: 500, page },
    { ...visit(2, 600), headers: { range: `bytes=${15 << 20}-` }, leavesMs: 3_000 },
  ];
  const recording = await simulate({ ...drawn, refusedPop: undefined, pages: [page], steps });
  expect(recording.arrivals.map(({ fault }) => fault)).toContain('stall');
  expect(judge(recording).map(({ what }) => what)).toEqual([]);
});
