import type { NewFileExplanation } from '../../../../protocol/placement/families.ts';
import { counted, decimal, percent, span } from '../../../platform/terminal.ts';

const HOUR_S = 3_600;

/** Rounds a rate per second to two digits per hour. */
export const perHour = (rate: number): number => Number((HOUR_S * rate).toPrecision(2));

/** Tells in sentences where the expected demand for a new file comes from. `now` is demand time, ms. */
export function newFileStory(file: NewFileExplanation, now: number): string[] {
  const { index, at, files, requested, forecast, share, accuracy, rates } = file;
  const listed = `${index} listed it ${span(Math.max(1_000, now - 1_000 * at))} ago`;
  const record = `clients of this PoP have requested ${requested} of its ${counted(files, 'new file')} so far`;
  if (!rates) return [`${listed}; ${record}, this one among them`];
  const family =
    forecast > 0
      ? `the PoPs expect ${perHour(forecast)} requests per hour here for all new files of that index, ` +
        `${percent(share)} of them for this one; past first requests multiply that by ${decimal(accuracy)}`
      : 'the PoPs expect no requests here for the new files of that index at present';
  const parts = [
    rates.family > 0 && `${perHour(rates.family)} by that forecast`,
    perHour(rates.predecessor) > 1e-6 && `${perHour(rates.predecessor)} as for its predecessor`,
    `${perHour(rates.novelty)} because it is new`,
  ].filter(Boolean);
  return [
    `${listed}; ${record}`,
    family,
    `until its first request here, it borrows requests per hour: ${parts.join(', ')}`,
  ];
}
