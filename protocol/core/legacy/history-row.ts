import * as v from 'valibot';

const n = v.number();
const ring = v.array(n);
const ROW = v.strictTuple([
  v.literal(1),
  v.string(),
  v.strictTuple([n, n, n, n, n, n, n, n, n, n]),
  ring,
  v.array(v.strictTuple([v.string(), v.strictTuple([n, n, n, n, n]), ring])),
  v.array(v.strictTuple([v.string(), n, n, n])),
]);

/**
 * Converts a row of the demand history from version 1 to version 2, which lacks some times of first requests and the
 * counts with a half-life of 15 minutes. Returns undefined for any other row.
 */
export function readHistoryRow1(row: unknown): readonly unknown[] | undefined {
  if (!v.is(ROW, row)) return undefined;
  const [, site, [size, kind, group, low, high, total, , last, , recent], counts, regions, pops] = row;
  return [
    2,
    site,
    [size, kind, group, low, high, total, last, recent],
    counts,
    regions.map(([region, [total, first, last, , recent], counts]) => [
      region,
      [total, first, last, recent],
      counts,
    ]),
    pops.map(([pop, , last, total]) => [pop, last, total]),
  ];
}
