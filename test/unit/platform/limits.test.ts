import { expect, it } from 'vitest';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';
import { RecentPeak } from '../../../node/platform/recent-peak.ts';
import { publishReport, ThreadRecords } from '../../../node/platform/thread-report.ts';
import { declareLimit, exceeds } from '../../../protocol/core/ports/metrics.ts';
import { silentLog } from '../../support/step-clock.ts';

it('a limit shows the highest use that any thread has reported', async () => {
  const [main, thread] = [new MetricsRegistry({ process: false }), new ThreadRecords()];
  declareLimit(main, 'dns.connections', { max: 9 });
  declareLimit(thread.metrics, 'dns.connections', { max: 9, used: () => 3 });
  exceeds(declareLimit(main, 'request.key', { max: 100 }), 40);
  for (const length of [70, 20]) exceeds(declareLimit(thread.metrics, 'request.key', { max: 100 }), length);
  publishReport(structuredClone(thread.take()), main, silentLog);
  expect((await main.limits()).map(({ used }) => used)).toEqual([3, 70]);
});

it('RecentPeak forgets a value after the following minute', () => {
  const peak = new RecentPeak();
  peak.add(9, 59_000);
  peak.add(4, 61_000);
  expect([119_000, 120_000, 180_000].map((now) => peak.value(now))).toEqual([9, 4, 0]);
});
