import { beforeEach, describe, expect, it } from 'vitest';
import { type PeerFillDeps, PeerSources } from '../../../node/http/cluster/peers.ts';
import { Puller, type PullerDeps } from '../../../node/p2p/replication/puller.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { typedStreams } from '../../../protocol/core/ports/streams.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import { REPLICA_OFFER, REPLICA_PROTOCOL } from '../../../protocol/replication/messages.ts';
import { audienceOf } from '../../support/audience.ts';
import { CountingMetrics, StepClock, silentLog } from '../../support/step-clock.ts';
import { popOf, resource, SITE, secretOf } from '../purge/invalidation/pops.ts';

const [SLOW, NEXT, SELF] = [popOf(1), popOf(2), popOf(3)];
const NEVER = Number.POSITIVE_INFINITY;
const site = { id: SITE, secret: secretOf(SITE), allow: ['*'], shield: 'home' } as unknown as Site;
const RESOURCES = Array.from({ length: 1_000 }, (_, n) => resource(`a.example/${n}`));

let clock: StepClock;
let puller: Puller;
/** Reply times of the slow PoP, ms. */
let delays: { offers: number; fetches: number };
let holders: PopId[];
/** Set if the fills are refreshes. */
let parents: PopId[] | undefined;
let called: PopId[];
/** Runs concurrent misses. Returns the longest virtual time until one of them went to the origin, ms. */
let miss: (count?: number, signal?: AbortSignal) => Promise<number>;

beforeEach(() => start(200));

function start(maxWaitMs: number) {
  parents = undefined;
  [clock, holders, called, delays] = [new StepClock(), [SLOW, NEXT], [], { offers: NEVER, fetches: NEVER }];
  const streams = typedStreams({
    handle: () => undefined,
    call: (pop, _, bytes, { deadlineMs, signal }) =>
      new Promise((resolve, reject) => {
        called.push(pop);
        const requests = REPLICA_PROTOCOL.request.decode(bytes);
        const reply = REPLICA_PROTOCOL.reply.encode(requests.map(() => REPLICA_OFFER.encode(undefined)));
        clock.after(pop === SLOW ? delays[requests[0]?.fetchOnBehalf ? 'fetches' : 'offers'] : 0, () =>
          resolve(reply),
        );
        clock.after(deadlineMs, () => reject(new PresageError('PEER_TIMEOUT')));
        signal?.addEventListener('abort', () => reject(new PresageError('CANCELLED')));
      }),
  });
  const peers = {
    self: SELF,
    connected: () => [SLOW, NEXT],
    roundTripMs: (pop: PopId) => (pop === SLOW ? 1 : 9),
  };
  const fetchTimes = new FetchTimes();
  fetchTimes.roundTripTo = peers.roundTripMs;
  const shared = {
    clock,
    peers,
    fetchTimes,
    metrics: new CountingMetrics(),
    audience: audienceOf('self', { peers }),
  };
  // No peer has a replica, so the store is never used.
  puller = new Puller({
    ...shared,
    streams,
    log: silentLog,
    maxWaitMs,
    offers: { begin: () => undefined },
  } as unknown as PullerDeps);
  const sources = new PeerSources({
    ...shared,
    puller,
    replicas: { holders: () => holders, sizeAtHolders: () => undefined },
    reconciled: () => true,
  } as unknown as PeerFillDeps);
  const unused = [...RESOURCES];
  miss = async (count = 1, signal = new AbortController().signal) => {
    const startedAt = clock.now();
    const options = {
      use: parents ? 'younger' : 'if-faster',
      onBehalf: parents && { parents, clientHeaders: '' },
      source: 'client',
      awaited: Promise.resolve(),
      signal,
    } as const;
    let endedAt = NEVER;
    called = [];
    const misses = Promise.all(
      unused.splice(0, count).map((one) => sources.fill({ ...one, site }, options)),
    ).finally(() => {
      endedAt = clock.now();
    });
    while (endedAt === NEVER) await clock.advance(500);
    await misses;
    return endedAt - startedAt;
  };
}

describe('Peer fill with a slow peer', () => {
  it('asks the next holder within half a second if the first is silent', async () => {
    expect(await miss(120)).toBeLessThan(500);
    expect(called).toContain(NEXT);
  });

  it('stays with a late holder while that replies to other requests', async () => {
    delays.offers = 2_000;
    for (let at = 100; at < 2_000; at += 100) clock.after(at, () => puller.watchdog.replied(SLOW));
    expect(await miss()).toBeGreaterThanOrEqual(2_000);
    expect(puller.watchdog.skipped(SLOW)).toEqual([]);
  });

  it('does not hold the stalls of this PoP against a holder', async () => {
    const after = clock.after.bind(clock);
    // Each turn of the event loop takes 100 ms.
    clock.after = (ms, run) => after(100 * Math.ceil(ms / 100), run);
    delays.offers = 800;
    expect(await miss()).toBeGreaterThanOrEqual(800);
  });

  it('asks no further holder once a pull is cancelled', async () => {
    const controller = new AbortController();
    clock.after(50, () => controller.abort());
    await miss(1, controller.signal);
    expect(called).toEqual([SLOW]);
  });

  it.each([
    ['is silent', 0, 2_000, true],
    ['sends other responses', 2_000, 2_000, false],
    ['sends only other responses', 9_000, NEVER, true],
  ])(
    'hedges a parent that stores the file only if it hangs: it %s',
    async (_, busyMs, responseMs, isLate) => {
      for (let at = 100; at < busyMs; at += 100) clock.after(at, () => puller.watchdog.replied(SLOW));
      const verdict = puller.watchdog.isParentLate(sleep(clock, responseMs), SLOW);
      await clock.advance(4_000);
      expect(await verdict).toBe(isLate);
    },
  );

  it('respects a timeout of many seconds', async () => {
    start(12_000);
    const waitedMs = await miss();
    expect(waitedMs).toBeGreaterThanOrEqual(12_000);
    expect(puller.watchdog.missMs).toBeGreaterThan(waitedMs);
  });

  it('skips a peer after three failures', async () => {
    await miss(2);
    expect(puller.watchdog.skipped(SLOW)).toEqual([]);
    await miss();
    expect(puller.watchdog.skipped(SLOW)).toEqual(['offers']);
    expect(await miss()).toBe(0);
    expect(called).toEqual([NEXT]);
  });

  it('tries a skipped peer with one request after ten seconds', async () => {
    await miss(3);
    delays = { offers: 1, fetches: 1 };
    await clock.advance(10_000);
    await miss(3);
    expect(called.filter((pop) => pop === SLOW)).toHaveLength(1);
    expect(puller.watchdog.skipped(SLOW)).toEqual([]);
  });

  it('keeps waiting for a parent that waits for a slow origin', async () => {
    parents = [SLOW];
    delays = { offers: 1, fetches: 2_000 };
    expect(await miss(5)).toBe(2_000);
    expect(called).not.toContain(NEXT);
    expect(puller.watchdog.skipped(SLOW)).toEqual([]);
  });

  it('skips a parent that replies to everything except fetches', async () => {
    parents = [SLOW];
    delays.offers = 1;
    expect(await miss(3)).toBeLessThan(3_000);
    expect(await miss()).toBeLessThan(10);
  });

  it('does not count requests whose client has left', async () => {
    const controller = new AbortController();
    clock.after(100, () => controller.abort());
    await miss(5, controller.signal);
    expect(puller.watchdog.skipped(SLOW)).toEqual([]);
  });
});
