import { describe, expect, it } from 'vitest';
import { type FetchSource, peerSource } from '../../../protocol/placement/miss-cost.ts';
import { rankParents, throughParent, whyParent } from '../../../protocol/placement/parents.ts';

const ordersOf = (times: Record<string, number | undefined>) =>
  [
    ...new Set(
      Array.from({ length: 64 }, (_, file) =>
        rankParents(`${file}`, new Map(Object.entries(times))).join(''),
      ),
    ),
  ].sort();

describe('rankParents', () => {
  it.each([
    ['orders PoPs by their time to the origin', { c: 200, a: 50, b: 130 }, ['abc']],
    ['divides the files among those that are equally near', { a: 50, b: 55, c: 130 }, ['abc', 'bac']],
    ['gives an unmeasured PoP a share', { a: 50, b: undefined, c: 130 }, ['abc', 'bac']],
    ['needs no measurement', { a: undefined, b: undefined }, ['ab', 'ba']],
  ])('%s', (_, times, orders) => expect(ordersOf(times)).toEqual(orders));
});

describe('whyParent', () => {
  const BYTE_MS = 1 / 25_000;
  const warm: FetchSource = { kind: 'origin', firstByteMs: 200, roundTripMs: 0, byteMs: BYTE_MS };
  it.each([
    ['a PoP next door', 5, warm, [8_000], 'near'],
    ['a file that resembles none', 180, warm, [], 'large'],
    ['a segment', 180, warm, [1.5e6], 'large'],
    ['a segment, with a long detour', 260, warm, [1.5e6], undefined],
    ['an image from a warm origin', 180, warm, [100_000], undefined],
    ['an image from an origin that starts slowly', 180, { ...warm, roundTripMs: 170 }, [100_000], 'faster'],
    ['an image from an origin that only paces', 160, { ...warm, roundTripMs: 10 }, [100_000], undefined],
    ['an image from an origin with a price', 180, { ...warm, price: 1_000 }, [100_000], 'faster'],
  ])('decides on %s', (_, roundTripMs, origin, sizes, why) => {
    const peer = peerSource(roundTripMs, BYTE_MS);
    expect(whyParent({ peer, through: throughParent(peer, origin, 150) }, origin, sizes)).toBe(why);
  });
});
