import { describe, expect, it } from 'vitest';
import { ReadAhead } from '../../../node/http/fills/slices/read-ahead.ts';
import { SLICE_BYTES } from '../../../protocol/core/slices.ts';

describe('ReadAhead', () => {
  const inFlight = (40 * 25_000) / SLICE_BYTES;
  it.each([
    ['download', 0, 1 + inFlight],
    ['download', 1, 2 + inFlight],
    ['download', 30, 7],
    ['player', 0, 1 + inFlight],
    ['player', 30, 3],
  ] as const)('of a %s after %i slices is %d slices, if a fetch takes 40 ms', (reader, read, slices) => {
    const ahead = new ReadAhead(reader);
    ahead.opened(40);
    ahead.read(read * SLICE_BYTES);
    expect(ahead.bytes / SLICE_BYTES).toBe(slices);
  });
});
