import { describe, expect, it } from 'vitest';
import type { FinishedRequest } from '../../../node/http/cache/observation.ts';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';
import { httpMetrics } from '../../../node/telemetry/http-metrics.ts';
import { parseMetrics } from '../../prometheus-text.ts';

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

  it('keeps the cache result of sites beyond the limit on series', async () => {
    const metrics = new MetricsRegistry({ process: false });
    const count = httpMetrics(metrics);
    for (let site = 0; site < 2_100; site += 1) count(hit(`site-${site}`));
    expect(await metrics.value('http_requests_total', { cache: 'hit' })).toBe(2_100);
    expect(await metrics.value('http_requests_total', { site: 'other' })).toBe(52);
  });
});
