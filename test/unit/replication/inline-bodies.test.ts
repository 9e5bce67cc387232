import { describe, expect, it } from 'vitest';
import { peerSource } from '../../../protocol/placement/miss-cost.ts';
import { InlineBodies } from '../../../protocol/replication/inline-bodies.ts';
import { INLINE_BYTES } from '../../../protocol/replication/messages.ts';
import { popOf } from '../purge/invalidation/pops.ts';

const POP = popOf(1);
const FAST = peerSource(100, 1 / 25_000);

describe('InlineBodies', () => {
  it.each([
    ['a distant PoP', FAST, 500_000, 500_000],
    ['a near PoP', peerSource(1, 1 / 25_000), 500_000, undefined],
    ['a slow link', peerSource(100, 1 / 1_000), 500_000, INLINE_BYTES],
    ['several chunks', FAST, 2_000_000, INLINE_BYTES],
  ])('sets the limit for %s', (_, source, size, expected) => {
    expect(new InlineBodies().reserve(POP, source, size)).toBe(expected);
  });

  it('keeps many large bodies from blocking the connection', () => {
    const bodies = new InlineBodies();
    const reserve = () => bodies.reserve(POP, FAST, 1e6);
    expect([reserve(), reserve(), reserve(), reserve()]).toEqual([1e6, 1e6, 1e6, INLINE_BYTES]);
    bodies.release(POP, INLINE_BYTES);
    bodies.release(POP, 1e6);
    expect([reserve(), bodies.pending(POP)]).toEqual([1e6, 3e6]);
  });
});
