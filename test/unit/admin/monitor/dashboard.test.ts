import { describe, expect, expectTypeOf, it } from 'vitest';
import type { Api } from '../../../../node/admin/dashboard/api.ts';
import { findAsset } from '../../../../node/admin/dashboard/assets.ts';
import { forecastSection } from '../../../../node/admin/dashboard/browser/forecasts.ts';
import { bitRate, compact, number } from '../../../../node/admin/dashboard/browser/format.ts';
import { html } from '../../../../node/admin/dashboard/browser/markup.ts';
import { area, line } from '../../../../node/admin/dashboard/browser/shapes.ts';
import type { Call, Result } from '../../../../node/admin/rpc/methods/methods.ts';

// `npm run check` fails here if the RPC no longer matches the dashboard.
expectTypeOf<{ [M in keyof Api]: Api[M]['params'] }>().toExtend<{ [M in keyof Api]: Call<M> }>();
expectTypeOf<{ [M in keyof Api]: Result<M> }>().toExtend<{ [M in keyof Api]: Api[M]['result'] }>();

describe('Dashboard', () => {
  it.each([
    ['a few in each step', [0.1, 0, 0.2, 0.1], false],
    ['many in each step', [2, 3, 2, 1], true],
    ['one crowd between idle steps', [0, 0, 0, 0, 0, 0, 0, 1, 0, 0], true],
  ])('judges a forecast only by enough requests: %s', (_, actual, isJudged) => {
    const totals = [{ region: 'eu', actual, expected: actual, error: 2.09, naiveError: 1 }];
    const shown = JSON.stringify(
      forecastSection({ stepMs: 30_000, aheadMs: 30_000, errors: [], hits: 0, totals }),
    );
    expect([shown.includes('209'), shown.includes('too few requests')]).toEqual([isJudged, !isJudged]);
  });

  it.each([
    '/dashboard/../assets.ts',
    '/dashboard/%2e%2e/api.ts',
    '/dashboard/tsconfig.json',
    '/dashboard/none.js',
  ])('serves no file for %s', async (path) => expect(await findAsset(path)).toBeUndefined());

  it('escapes values in lists and attributes, but not nested markup', () => {
    const { text } = html`<a title="${'"'}">${['<', html`<br>`, false, 0]}</a>`;
    expect(text).toBe('<a title="&#34;">&#60;<br>0</a>');
  });

  it.each([
    [200, '200 bit/s', '200'],
    [2e9, '2 Gbit/s', '2G'],
  ])('reads a rate of %d bit/s like its axis', (bits, reading, tick) => {
    expect([bitRate(bits).replace('\u00a0', ' '), compact(bits)]).toEqual([reading, tick]);
  });

  it('rounds no small rate to 0', () => {
    expect([0, 0.0021, 0.26].map(number)).toEqual(['0', '0.002', '0.3']);
  });

  it('leaves gaps in charts where values are unknown', () => {
    expect(line([1, 2, null, 1], 2)).toBe('M0 50.0L1 0.0h0M3 50.0h0');
    expect(area([], [1, null, 2], 2)).toBe('M0 50.0L0 100.0ZM2 0.0L2 100.0Z');
  });
});
