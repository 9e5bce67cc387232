import type { FinishedRequest } from '../http/cache/observation.ts';
import { CACHE_RESULTS } from '../http/cache/source.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import { RequestCounts } from '../platform/request-counts.ts';

/** Status codes have three digits, so their class is one digit. */
const CLASSES = 10;

/** Returns a function that counts a request. The counts reach the metrics when these are read. */
export function httpMetrics(metrics: MetricsRegistry): (request: FinishedRequest) => void {
  const counts = new RequestCounts();
  metrics.onRead(() => {
    for (const { site, outcome, requests, bytes, durations } of counts.take()) {
      const cache = CACHE_RESULTS[Math.floor(outcome / CLASSES)] ?? 'none';
      const labels = { site, status: `${outcome % CLASSES}xx`, cache };
      metrics.count('http_requests_total', labels, requests);
      metrics.count('http_response_bytes_total', labels, bytes);
      for (const [seconds, times] of durations.means())
        metrics.observe('http_request_duration_seconds', seconds, labels, times);
    }
  });
  return ({ site = '', status, cache, bytes, durationMs, mirrored, count }) => {
    const outcome = CACHE_RESULTS.indexOf(cache) * CLASSES + Math.floor(status / 100);
    counts.add(site, outcome, bytes, durationMs, count);
    if (!mirrored || cache !== 'hit') return;
    metrics.count('http_mirrored_hits_total', { site });
    metrics.count('http_mirrored_bytes_total', { site }, bytes);
  };
}
