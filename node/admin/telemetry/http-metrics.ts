import { entriesOf } from '../../../protocol/admin/monitoring/waited.ts';
import type { FinishedRequest } from '../../http/cache/observation.ts';
import { CACHE_RESULTS } from '../../http/cache/source.ts';
import type { MetricsRegistry } from '../../platform/metrics.ts';
import { RequestCounts } from '../../platform/request-counts.ts';

/** Status codes have three digits, so their class is one digit. */
const CLASSES = 10;
/** Number of different sets of rules at which their counts move to the metrics early. */
const RULE_SETS_MAX = 256;

/** Returns a function that counts a request. The counts reach the metrics when these are read. */
export function httpMetrics(metrics: MetricsRegistry): (request: FinishedRequest) => void {
  const counts = new RequestCounts();
  const ruled = new Map<readonly string[], { readonly site: string; requests: number }>();
  const countRules = () => {
    for (const [rules, { site, requests }] of ruled)
      for (const rule of rules) metrics.count('rule_requests_total', { site, rule }, requests);
    ruled.clear();
  };
  metrics.onRead(() => {
    countRules();
    for (const { site, outcome, requests, bytes, durations } of counts.take()) {
      const cache = CACHE_RESULTS[Math.floor(outcome / CLASSES)] ?? 'none';
      const labels = { site, status: `${outcome % CLASSES}xx`, cache };
      metrics.count('http_requests_total', labels, requests);
      metrics.count('http_response_bytes_total', labels, bytes);
      for (const [seconds, times] of durations.means())
        metrics.observe('http_request_duration_seconds', seconds, labels, times);
    }
  });
  return ({ site = '', status, cache, bytes, rules, durationMs, waited, mirrored, count }) => {
    const outcome = CACHE_RESULTS.indexOf(cache) * CLASSES + Math.floor(status / 100);
    counts.add(site, outcome, bytes, durationMs, count);
    if (waited)
      for (const [wait, ms] of entriesOf(waited))
        metrics.count('http_waited_seconds_total', { site, wait }, ((count ?? 1) * ms) / 1000);
    if (rules && rules.length > 0) {
      const tally = ruled.get(rules);
      if (tally) tally.requests += count ?? 1;
      else if (ruled.set(rules, { site, requests: count ?? 1 }).size >= RULE_SETS_MAX) countRules();
    }
    if (!mirrored || cache !== 'hit') return;
    metrics.count('http_mirrored_hits_total', { site });
    metrics.count('http_mirrored_bytes_total', { site }, bytes);
  };
}
