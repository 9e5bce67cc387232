import { describe, expect, it } from 'vitest';
import { Receivers } from '../../../node/p2p/replication/receivers.ts';
import { type BlobHash, key16Of, type PopId, type ResourceKey } from '../../../protocol/core/ids.ts';
import { sliceKey } from '../../../protocol/core/slices.ts';
import { StepClock } from '../../support/step-clock.ts';

const file = { key: 'a/film' as ResourceKey, size: 1e7, validator: '"1"', coding: 'identity', variant: '' };

/** Returns a holder from which the PoPs a, b and c have requested the first slice, in this order. */
async function chain() {
  const clock = new StepClock();
  const receivers = new Receivers(clock);
  const request = async (pop: string, index: number) => {
    const key = sliceKey({ file, index });
    const slice = { key, key16: key16Of(key, new Uint8Array(32)), content: 'hash' as BlobHash };
    await receivers.turn(slice, pop as PopId);
    return receivers.add(slice, pop as PopId);
  };
  for (const pop of 'abc') await request(pop, 0);
  return { clock, request };
}

describe('Receivers', () => {
  it('keeps the order of a chain when requests overtake each other', async () => {
    const { request } = await chain();
    expect(await Promise.all([...'cba'].map((pop) => request(pop, 1)))).toEqual([['a', 'b'], ['a'], []]);
  });

  it('waits only once for a PoP that has left the chain', async () => {
    const { clock, request } = await chain();
    const waiting = request('b', 1);
    await clock.advance(1_000);
    expect([await waiting, await request('b', 2)]).toEqual([[], []]);
  });
});
