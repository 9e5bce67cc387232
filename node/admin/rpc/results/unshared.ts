import * as v from 'valibot';
import { shareWithoutLifetime } from '../../../../protocol/admin/advice/advice.ts';
import type { WaitLedger } from '../../../../protocol/admin/advice/ledger.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import { counted, percent, printable } from '../../../platform/terminal.ts';
import { count, list, number, text } from './fields.ts';

/** Figures from which `status` prints a line, and the number of sites that get one. */
const SHOWN = { share: 0.01, refetches: 10, sites: 3 };

export const unshared = list(
  v.object({
    site: text('Id of the site'),
    shareWithoutLifetime: number('Share of its bytes that was not stored because it had no lifetime, 0 … 1'),
    cookieRefetches: count('Second fetches of files that `stripCookies` would have saved'),
  }),
  'What this PoP could not share within about the last hour, by site',
);
type Unshared = v.InferOutput<typeof unshared>;

export interface UnsharedNeeds {
  readonly clock: Clock;
  readonly waits: Pick<WaitLedger, 'read'>;
}

export const unsharedOf = ({ clock, waits }: UnsharedNeeds, sites: readonly Site[]): Unshared =>
  sites.flatMap(({ id }) => {
    const record = waits.read(id, clock.monotonic());
    return record
      ? {
          site: id,
          shareWithoutLifetime: shareWithoutLifetime(record),
          cookieRefetches: record.cookieRefetches,
        }
      : [];
  });

export function unsharedLines(rows: Unshared = []): string[] {
  const lines = (
    figure: 'shareWithoutLifetime' | 'cookieRefetches',
    least: number,
    say: (value: number) => string,
  ) =>
    rows
      .filter((row) => row[figure] >= least)
      .sort((a, b) => b[figure] - a[figure])
      .slice(0, SHOWN.sites)
      .map((row) => `${printable(row.site)}: ${say(row[figure])}; see \`presage advise\``);
  return [
    ...lines(
      'shareWithoutLifetime',
      SHOWN.share,
      (share) => `${percent(share)} of the bytes have no lifetime, and are not stored`,
    ),
    ...lines(
      'cookieRefetches',
      SHOWN.refetches,
      (files) =>
        `cookies caused a second fetch of ${counted(files, 'file')}, which \`stripCookies = true\` saves`,
    ),
  ];
}
