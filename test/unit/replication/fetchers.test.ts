import { describe, expect, it } from 'vitest';
import { Fetchers, type FetchersDeps } from '../../../node/p2p/replication/fetchers.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { rendezvous } from '../../../protocol/core/math/rendezvous.ts';
import { CLAIM_MS } from '../../../protocol/replication/claims.ts';
import { popOf, resource } from '../purge/invalidation/pops.ts';

const { key16 } = resource('a.example/a');
const [HOME, SUBSTITUTE, SELF] = rendezvous(key16, [1, 2, 3].map(popOf)) as [PopId, PopId, PopId];

/** Claims the file. Each peer that replies names itself. */
async function claimWith(silent: readonly PopId[]) {
  const time = { now: 0 };
  const call = async (pop: PopId) => (silent.includes(pop) ? Promise.reject(new Error('late')) : [pop]);
  const fetchers = new Fetchers({
    self: SELF,
    clock: { monotonic: () => time.now },
    streams: { handle: () => undefined, speaks: () => true, call },
    watchdog: { skips: () => false, reply: (_pop: PopId, _kind: string, reply: unknown) => reply },
  } as unknown as FetchersDeps);
  await fetchers.claim({ key16, needed: 1, failed: [] }, [HOME, SUBSTITUTE], {} as never);
  return { fetchers, time };
}

describe('Fetchers', () => {
  it('does not fetch for others if the home PoP has named another one', async () => {
    expect((await claimWith([])).fetchers.isOwn(key16)).toBe(false);
  });

  it.each([1, 2])('honors a claim that %i silent home PoPs may still grant', async (count) => {
    const { fetchers, time } = await claimWith([HOME, SUBSTITUTE].slice(0, count));
    expect(fetchers.isOwn(key16)).toBe(true);
    time.now = 2 * CLAIM_MS;
    expect(fetchers.isOwn(key16)).toBe(false);
  });
});
