import { describe, expect, it } from 'vitest';
import { httpMetrics } from '../../../../node/admin/telemetry/http-metrics.ts';
import type { FinishedRequest } from '../../../../node/http/cache/observation.ts';
import { MetricsRegistry } from '../../../../node/platform/metrics.ts';
import { parseMetrics } from '../../../support/prometheus-text.ts';

const hit = (site: string, durationMs = 1) =>
  ({ site, durationMs, status: 206, cache: 'hit', bytes: 10 }) as FinishedRequest;

describe('httpMetrics', () => {
  it('keeps the buckets and the sum of durations across reads', async () => {
    const metrics = new MetricsRegistry({ process: false });
    const count = httpMetrics(metrics);
    for (const ms of [100, 100, 100]) count(hit('a', ms));
    await metrics.text();
    for (const ms of [200, 90_000]) count(hit('a', ms));
    const series = parseMetrics(await metrics.text());
    const read = (start: string) =>
      series.get(`http_request_duration_seconds_${start}cache="hit",site="a",status="2xx"}`);
    expect(['0.05', '0.1', '0.25', '60', '+Inf'].map((bound) => read(`bucket{le="${bound}",`))).toEqual([
      0, 3, 4, 4, 5,
    ]);
    expect(read('sum{')).toBeCloseTo(90.5);
  });

  it('counts the requests and bytes of 1,000 sites exactly, and limits only their histograms', async () => {
    const metrics = new MetricsRegistry({ process: false });
    const count = httpMetrics(metrics);
    for (const status of [200, 304, 404])
      for (let site = 0; site < 1_000; site += 1) count({ ...hit(`site-${site}`), status });
    expect(await metrics.value('http_requests_total', { site: 'other' })).toBe(0);
    expect(await metrics.value('http_requests_total', { site: 'site-999' })).toBe(3);
    expect(await metrics.value('http_response_bytes_total', { site: 'site-999' })).toBe(30);
    const series = parseMetrics(await metrics.text());
    expect(series.get('http_request_duration_seconds_count{cache="hit",site="other",status="4xx"}')).toBe(
      318,
    );
  });
});
