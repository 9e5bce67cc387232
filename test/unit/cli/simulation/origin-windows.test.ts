import { describe, expect, it } from 'vitest';
import { OriginWindows } from '../../../../node/cli/simulation/origin-windows.ts';

const ORIGIN = { kind: 'origin', firstByteMs: 100, roundTripMs: 100, byteMs: 0 } as const;

describe('OriginWindows', () => {
  it.each([
    ['right after another one', 0.35, 1],
    ['while the other one is arriving', 0.1, 3],
    ['after a pause', 10, 3],
  ])('lets a body of 100 KB %s take its round trips', (_, at, roundTrips) => {
    const windows = new OriginWindows();
    expect(windows.fetch(0, ORIGIN, 100_000, 0)).toBe(300);
    expect(windows.fetch(0, ORIGIN, 100_000, at)).toBe(100 * roundTrips);
  });
});
