import { describe, expect, it } from 'vitest';
import type { Load } from '../../../../node/cli/demo/load/load.ts';
import { nullLoad } from '../../../../node/cli/demo/load/null.ts';
import { zipfLoad } from '../../../../node/cli/demo/load/zipf.ts';

const HOUR_MS = 3_600_000;
const START = Date.UTC(2026, 0, 5, 6);
const options = { seed: 7, start: START, durationMs: 8 * HOUR_MS, regions: 5 };

const counts = (load: Load) => {
  const byPath = new Map<string, number>();
  for (const { path } of load.requests) byPath.set(path, (byPath.get(path) ?? 0) + 1);
  return byPath;
};

describe('Generated loads', () => {
  it.each([
    ['zipf', zipfLoad],
    ['null', nullLoad],
  ])('%s: the same seed gives the same requests, another seed others', (_name, make) => {
    expect(make(options).requests).toEqual(make(options).requests);
    expect(make({ ...options, seed: 8 }).requests).not.toEqual(make(options).requests);
  });

  it.each([
    ['zipf', zipfLoad],
    ['null', nullLoad],
  ])('%s: requests are in order, within the span, and for files of the origin', (_name, make) => {
    const load = make(options);
    let before = load.start;
    for (const request of load.requests) {
      expect(request.at).toBeGreaterThanOrEqual(before);
      expect(load.files.has(request.path)).toBe(true);
      expect(request.region).toBeLessThan(options.regions);
      before = request.at;
    }
    expect(before).toBeLessThan(load.end);
    expect(load.requests.length).toBeGreaterThan(5_000);
  });

  it('concentrate requests on few files for zipf, but not for null', () => {
    const share = (load: Load) => {
      const sorted = [...counts(load).values()].sort((a, b) => b - a);
      const top = sorted.slice(0, 100).reduce((sum, count) => sum + count, 0);
      return top / load.requests.length;
    };
    expect(share(zipfLoad(options))).toBeGreaterThan(0.35);
    expect(share(nullLoad(options))).toBeLessThan(0.06);
  });

  it('request no file before it is published', () => {
    const { requests, files } = zipfLoad(options);
    expect(requests.filter(({ at, path }) => at < START + (files.get(path)?.publishedMs ?? 0))).toEqual([]);
  });
});
