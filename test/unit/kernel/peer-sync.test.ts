import { describe, expect, it } from 'vitest';
import { PeerSync } from '../../../actors/kernel/peer-sync.ts';
import { type Steps, wait } from '../../../actors/kernel/steps.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { StepClock, silentLog } from '../../support/step-clock.ts';

const [SELF, A] = ['self', 'a'] as [PopId, PopId];

/** Starts a `PeerSync` with the peer `A`. A comparison takes 100 ms, and the first `failures` fail. */
async function syncing(failures = 0) {
  const clock = new StepClock(0);
  const connected = new Set([A]);
  const listeners = new Set<Parameters<Peers['watch']>[0]>();
  const peers: Peers = {
    self: SELF,
    connected: () => [...connected],
    roundTripMs: () => undefined,
    watch: (listener) => {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
  };
  const seen: string[] = [];
  function* compare(peer: PopId, isNew: boolean): Steps<boolean> {
    seen.push(`${peer} ${clock.now()}${isNew ? ' new' : ''}`);
    yield* wait(sleep(clock, 100));
    if (seen.length <= failures) throw new PresageError('PEER_TIMEOUT');
    return true;
  }
  const sync = new PeerSync(
    { clock, log: silentLog, pipe: (work, handle) => void work.then(handle) },
    {
      peers,
      retryMaxMs: 600,
      compare,
    },
  );
  const setUp = (isUp: boolean) => {
    connected[isUp ? 'add' : 'delete'](A);
    for (const listener of listeners) listener(A, isUp);
  };
  await clock.advance(50);
  return { sync, clock, seen, setUp };
}

describe('PeerSync', () => {
  it('answers all requests during a comparison with one more', async () => {
    const { sync, clock, seen } = await syncing();
    const endedAt = Promise.all([sync.with(A), sync.withAll()]).then(() => clock.now());
    await clock.advance(5_000);
    expect(seen).toEqual(['a 0 new', 'a 100']);
    expect(await endedAt).toBe(200);
  });

  it('retries with a growing pause until a comparison succeeds', async () => {
    const { sync, clock, seen } = await syncing(3);
    expect(sync.hasTriedAll).toBe(false);
    await clock.advance(100);
    expect(sync.hasTriedAll).toBe(true);
    await clock.advance(5_000);
    expect(seen).toEqual(['a 0 new', 'a 350 new', 'a 950 new', 'a 1650 new']);
  });

  it('takes a peer for new if it has reconnected during a comparison', async () => {
    const { clock, seen, setUp } = await syncing();
    setUp(false);
    setUp(true);
    await clock.advance(5_000);
    expect(seen).toEqual(['a 0 new', 'a 100 new']);
  });

  it.each(['lost', 'closed'])('stops retrying when %s', async (end) => {
    const { sync, clock, seen, setUp } = await syncing(9);
    await clock.advance(100);
    if (end === 'lost') setUp(false);
    else sync.close();
    await clock.advance(5_000);
    expect(seen).toEqual(['a 0 new']);
  });
});
