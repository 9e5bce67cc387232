import * as v from 'valibot';
import { DAYS_MAX } from '../../../../protocol/admin/monitoring/gain-ledger.ts';
import { SITE_ROWS_MAX } from '../../../../protocol/admin/monitoring/site-messages.ts';
import { integer, limit } from '../results/fields.ts';
import {
  dateOf,
  type Gain,
  type GainQuery,
  gainLines,
  gainResult,
  gainTable,
  WEEK_DAYS,
} from '../results/gain.ts';
import { method } from './method.ts';

interface Needs {
  readonly monitor: { gain(query: GainQuery): Promise<Gain> };
}

export const gain = method({
  summary: 'Show what replication has gained and cost, at all PoPs',
  rights: 'read',
  params: v.strictObject({
    site: v.optional(v.pipe(v.string(), v.maxLength(64), v.description('Id of one site'))),
    days: v.optional(integer(1, DAYS_MAX, 'Number of days up to today'), WEEK_DAYS),
    limit: limit(SITE_ROWS_MAX),
  }),
  result: gainResult,
  command: {
    section: 'monitoring',
    options: { site: '--site <ID>', days: '--days <N>', limit: '--limit <N>' },
  },

  run: (query, { monitor }: Needs) => monitor.gain(query),

  print(found) {
    const tableOf = (title: string, periods: Gain['days']) => {
      const used = periods.filter(({ requests, originBytes }) => requests + originBytes > 0);
      const rows = used.map((one) => [dateOf(one.start), one] as const);
      return rows.length > 0 ? ['', gainTable(title, rows)] : [];
    };
    return [
      ...gainLines(found),
      ...(found.weeks.length > 1 ? tableOf('week from', found.weeks) : []),
      ...tableOf('day (UTC)', found.days),
    ].join('\n');
  },
});
