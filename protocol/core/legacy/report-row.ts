import * as v from 'valibot';

/**
 * Reads a report in the table `popStates`, whatever has saved it. Releases up to 0.8.0 have saved problems without codes,
 * and omitted some of the `rates`, which count as 0.
 */
export const reportRow = (rates: readonly string[]) =>
  v.pipe(
    v.looseObject({ rates: v.record(v.string(), v.number()) }),
    v.transform((report): unknown => ({
      ...report,
      problems: [],
      rates: Object.fromEntries(rates.map((name) => [name, report.rates[name] ?? 0])),
    })),
  );
