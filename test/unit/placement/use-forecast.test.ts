import { describe, expect, it } from 'vitest';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { UseForecast } from '../../../protocol/placement/use-forecast.ts';

const [NEWS, OTHER] = [[1], [2]];
const START = 1e9;
const range = (from: number, count: number) => Array.from({ length: count }, (_, at) => from + at);

/** Opens 60 predictions, of which `confirmed` come true within 30 s. */
function afterOneEpoch(confirmed: number): UseForecast {
  const uses = new UseForecast();
  for (const resource of range(0, 60)) uses.open(resource, NEWS, START);
  for (const resource of range(0, confirmed))
    uses.confirm(resource, START + (30 * (resource + 1)) / confirmed);
  return uses;
}

describe('UseForecast', () => {
  it('does not count young predictions as failed', () => {
    const uses = afterOneEpoch(5);
    uses.open(100, NEWS, START + 30);
    const chance = uses.chance(100, 86_400);
    for (const resource of range(101, 1_000)) uses.open(resource, NEWS, START + 30);
    expect(chance).toBeGreaterThan(0.2);
    expect(uses.chance(100, 86_400)).toBe(chance);
  });

  it('stops believing in a class whose files stay unwanted', () => {
    const uses = afterOneEpoch(5);
    for (const resource of range(100, 1_000)) uses.open(resource, NEWS, START + 30);
    uses.open(5_000, NEWS, START + 90);
    expect(uses.chance(5_000, 86_400)).toBeLessThan(0.02);
  });

  it('does not take one lucky request at a new age for the rule', () => {
    const uses = new UseForecast();
    for (const resource of range(0, 500)) uses.open(resource, [1, 2, 3], START);
    uses.confirm(0, START + 3_850);
    expect(uses.chance(1, 86_400)).toBeLessThan(0.05);
  });

  it.each([2, 14])('finds the share that is requested, if all come after %i s', (afterS) => {
    const uses = new UseForecast();
    for (const resource of range(0, 200)) uses.open(resource, NEWS, START);
    for (const resource of range(0, 140)) uses.confirm(resource, START + afterS);
    uses.open(999, NEWS, START + 100);
    expect(uses.chance(999, 15)).toBeCloseTo(0.7, 1);
  });

  it('expects nothing of another class, or of a file that was requested', () => {
    const uses = afterOneEpoch(5);
    uses.open(100, OTHER, START + 30);
    expect([uses.chance(100, 86_400), uses.rate(100), uses.rate(0)]).toEqual([0, 0, 0]);
  });

  it.each([1, 2, 3])('finds the rate and the chance of random requests: seed %i', (seed) => {
    const [random, uses, rate] = [seededRandom(seed), new UseForecast(), 1 / 600];
    const events = range(0, 5_000).flatMap((resource) => [
      { at: START + resource, play: (at: number) => uses.open(resource, NEWS, at) },
      {
        at: START + resource - Math.log(1 - random.float()) / rate,
        play: (at: number) => uses.confirm(resource, at),
      },
    ]);
    for (const { at, play } of events.sort((a, b) => a.at - b.at)) if (at < START + 5_000) play(at);
    uses.open(9_999, NEWS, START + 5_000);
    expect(uses.rate(9_999) / rate).toBeCloseTo(1, 0);
    expect(uses.chance(9_999, 600)).toBeCloseTo(1 - 1 / Math.E, 1);
  });

  it('keeps learning after the clock has been set back by years', () => {
    const uses = afterOneEpoch(0);
    uses.setBack(1_000);
    uses.open(100, NEWS, 1_000);
    uses.confirm(100, 1_010);
    uses.open(101, NEWS, 1_010);
    expect(uses.rate(101)).toBeGreaterThan(0);
  });
});
