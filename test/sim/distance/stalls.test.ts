import { describe, expect, it } from 'vitest';
import { createKeepAlive } from '../../../node/p2p/network/keepalive.ts';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';
import { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import { isNear, sourceOfMiss } from '../../../protocol/placement/miss-cost.ts';
import { lifeClock, ProcessLife, VirtualClock } from '../world/clock.ts';

const [PEER, SITE] = ['peer' as PopId, 'site' as SiteId];
const SEEDS = 100;
/** Times after the connection at which a miss arrives, ms. */
const FIRST_SECONDS = [0, 100, 300, 1_000, 3_000];
const LATER = [10_000, 60_000, 180_000];

/** Returns how long an event waits in an event loop whose turns take up to `stallMs`. */
const stallOf = (random: Random, stallMs: number) => stallMs * random.float() * random.float();

/** Pings a peer, and returns the share of misses that use it, both as a holder and as a home, beside a fast origin. */
async function shareOfPeer(pathMs: number, stallsMs: readonly number[], moments: readonly number[]) {
  let used = 0;
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const [time, random] = [new VirtualClock(), seededRandom(seed)];
    const pingMs = () => stallsMs.reduce((sum, stallMs) => sum + stallOf(random, stallMs), pathMs);
    const keepAlive = createKeepAlive({
      clock: lifeClock(new ProcessLife(), time, () => 0),
      random,
      connected: () => [PEER],
      ping: () => new Promise<void>((resolve) => void time.after(pingMs(), resolve)),
      lastReceived: () => time.now,
      dead: () => undefined,
      tick: () => undefined,
    });
    const times = new FetchTimes();
    times.roundTripTo = (pop) => keepAlive.roundTripMs(pop, 'without-stalls');
    times.firstByte(SITE, 2);
    keepAlive.up(PEER);
    const connectedAt = time.now;
    for (const at of moments) {
      await time.runSettled(connectedAt + at - time.now);
      const [peer, origin] = [times.peer(PEER), times.origin(SITE)];
      if (sourceOfMiss(peer, origin, 1_000) === peer && isNear(peer)) used += 1;
    }
  }
  return used / (SEEDS * moments.length);
}

describe('A miss with the shield "auto"', () => {
  it.each([
    ['its own PoP stalls', [300, 0]],
    ['both PoPs stall briefly', [50, 50]],
    ['both PoPs stall for long', [300, 300]],
  ])('uses a near peer while %s', async (_, stallsMs) => {
    expect(await shareOfPeer(1, stallsMs, FIRST_SECONDS)).toBeGreaterThan(0.9);
    expect(await shareOfPeer(1, stallsMs, LATER)).toBeGreaterThan(0.85);
  });

  it.each([
    [15, [1, 1], [300, ...LATER]],
    [40, [10, 10], [1_000, ...LATER]],
    [180, [1, 1], [1_000, ...LATER]],
    [180, [100, 100], LATER],
  ])('avoids a peer at %i ms, with stalls of up to %j ms', async (pathMs, stallsMs, moments) => {
    expect(await shareOfPeer(pathMs, stallsMs, moments)).toBe(0);
  });
});
