import { describe, expect, it } from 'vitest';
import {
  costMs,
  type FetchSource,
  fetchMs,
  peerSource,
  sourceOfMiss,
} from '../../../protocol/placement/miss-cost.ts';

const MIB = 2 ** 20;
/** 200 Mbit/s. */
const BYTE_MS = 1 / 25_000;

const origin = (roundTripMs: number, thinkMs = 30, price = 0): FetchSource => ({
  kind: 'origin',
  firstByteMs: roundTripMs + thinkMs,
  roundTripMs,
  byteMs: BYTE_MS,
  price,
});
const peer = (roundTripMs: number) => peerSource(roundTripMs, BYTE_MS);

describe('The cost of a miss', () => {
  it.each([
    ['an origin', 8_000, 1, origin(100, 0)],
    ['an origin', 20_000, 2, origin(100, 0)],
    ['an origin', 100_000, 3, origin(100, 0)],
    ['an origin', 1_000_000, 7, origin(100, 0)],
    ['a peer', 8_000, 1, peer(100)],
    ['a peer', 100_000, 1, peer(100)],
    ['a peer', 500_000, 1, peer(100)],
  ])('from %s with %i bytes is %i round trips', (_, size, roundTrips, source) => {
    expect(Math.floor(fetchMs(source, size) / 100)).toBe(roundTrips);
  });

  it('of a large file follows from the rate and the price', () => {
    expect(fetchMs(origin(20), 1e9) / (1e9 * BYTE_MS)).toBeCloseTo(1, 2);
    expect(costMs(origin(20, 30, 50), 4 * MIB) - fetchMs(origin(20), 4 * MIB)).toBeCloseTo(200);
  });
});

describe('The source of a miss', () => {
  it.each([
    ['a near origin', 'origin', peer(240), origin(20), 100_000],
    ['a slower holder of an icon', 'origin', peer(150), origin(0, 95), 8_000],
    ['a slower holder of a photo', 'origin', peer(150), origin(0, 95), 100_000],
    ['a holder that is hardly slower', 'peer', peer(100), origin(0, 95), 100_000],
    ['a nearer holder', 'peer', peer(130), origin(160), 8_000],
    ['a slow origin', 'peer', peer(160), origin(20, 500), 100_000],
    ['an origin with a price', 'peer', peer(240), origin(20, 30, 2_000), 100_000],
    ['a file so large that the distance hardly counts', 'peer', peer(160), origin(20), 1_000 * MIB],
    ['a holder next door, whatever the rates', 'peer', peerSource(2, 10 * BYTE_MS), origin(0, 1), 100 * MIB],
    ['no holder', 'origin', undefined, origin(200), 8_000],
  ])('with %s is the %s', (_, kind, holder, far, size) => {
    expect(sourceOfMiss(holder, far, size).kind).toBe(kind);
  });
});
