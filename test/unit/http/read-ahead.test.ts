import { describe, expect, it } from 'vitest';
import { ReadAhead } from '../../../node/http/fills/slices/read-ahead.ts';
import { SLICE_BYTES } from '../../../protocol/core/slices.ts';

/** Returns the distance in slices after a reader has taken these ms for one slice each. A fetch takes 100 ms. */
function distance(reader: 'player' | 'download', ...times: number[]): number {
  const ahead = new ReadAhead(reader);
  ahead.opened(100);
  for (const ms of times) ahead.read(SLICE_BYTES, ms);
  return ahead.bytes / SLICE_BYTES;
}
const steady = (ms: number) => Array<number>(30).fill(ms);

describe('ReadAhead', () => {
  it('starts with what a fetch keeps in flight, and grows to seven slices for a download', () => {
    const inFlight = (100 * 25_000) / SLICE_BYTES;
    expect([distance('download'), distance('download', 0), distance('download', ...steady(0))]).toEqual([
      1 + inFlight,
      2 + inFlight,
      7,
    ]);
  });

  it('grows from nothing to one slice for a fast player', () => {
    expect([distance('player'), distance('player', 0), distance('player', ...steady(0))]).toEqual([
      0,
      1 / 8,
      1,
    ]);
  });

  it('covers the time of one fetch when a player slows down', () => {
    expect(distance('player', ...steady(0), ...steady(1_000))).toBeCloseTo(0.1);
  });

  it('recovers after a pause', () => {
    expect(distance('player', 60_000, ...steady(10))).toBe(1);
  });
});
