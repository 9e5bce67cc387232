import type { PopId } from '../../../protocol/core/ids.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { AGREEING, RoundTrips } from './round-trips.ts';

/** Interval between pings to one peer, real ms. */
const PERIOD_MS = 5_000;
const DEADLINE_MS = 5_000;
/** Time without any data after which a peer counts as dead, real ms. */
const SILENCE_MS = 20_000;
/** Time without any data after which a connection may be broken: the longest interval and a round trip, real ms. */
const SUSPECT_MS = 6_500;
/** Number and spacing of extra pings on a new connection. A busy start must not make a near peer look distant. */
const FIRST_SAMPLES = 20;
const FIRST_PAUSE_MS = 200;
/** Timer delay that indicates a blocked event loop, ms. Silence is then not the peer's fault. */
const LATE_MS = 1_000;

export interface KeepAliveDeps extends Pick<World, 'clock' | 'random'> {
  readonly connected: () => readonly PopId[];
  readonly ping: (peer: PopId, deadlineMs: number) => Promise<unknown>;
  /** Returns when the peer last sent data on a request stream, monotonic ms. */
  readonly lastReceived: (peer: PopId) => number | undefined;
  readonly dead: (peer: PopId) => void;
  /** Called after each round of pings, for other periodic work. */
  readonly tick: () => void;
}

/** Measures round trips and detects peers that disappear without closing their connection. */
export interface KeepAlive extends Required<Pick<Peers, 'roundTripMs' | 'isSilent'>> {
  /** Whether data from a peer is arriving as often as on a working connection. */
  isResponsive(peer: PopId): boolean;
  up(peer: PopId): void;
  down(peer: PopId): void;
  close(): void;
}

export function createKeepAlive(deps: KeepAliveDeps): KeepAlive {
  const { clock } = deps;
  const samples = new Map<PopId, RoundTrips>();
  const since = new Map<PopId, number>();
  let cancel: (() => void) | undefined;
  let expected = 0;

  const measure = async (peer: PopId) => {
    const began = clock.monotonic();
    try {
      await deps.ping(peer, DEADLINE_MS);
      samples.get(peer)?.add(clock.monotonic() - began);
    } catch {
      // A failed ping proves nothing. A peer counts as dead after `SILENCE_MS` without any data.
    }
  };
  const settle = async (peer: PopId) => {
    // The first ping is not measured: it also opens the stream, which takes several round trips.
    await deps.ping(peer, DEADLINE_MS).catch(() => undefined);
    for (let count = 1; count <= FIRST_SAMPLES && samples.has(peer); count += 1) {
      await measure(peer);
      // Until there are enough pings, a distant peer counts as near.
      if (count >= AGREEING) await sleep(clock, FIRST_PAUSE_MS);
    }
  };
  const tick = () => {
    const now = clock.monotonic();
    const late = now - expected > LATE_MS;
    for (const peer of deps.connected()) {
      const received = Math.max(deps.lastReceived(peer) ?? 0, since.get(peer) ?? now);
      if (late) since.set(peer, now);
      else if (now - received > SILENCE_MS) {
        deps.dead(peer);
        continue;
      }
      void measure(peer);
    }
    deps.tick();
    next();
  };
  const next = () => {
    const delay = PERIOD_MS * (0.9 + 0.2 * deps.random.float());
    expected = clock.monotonic() + delay;
    cancel = clock.after(delay, tick);
  };
  next();

  return {
    roundTripMs: (peer, kind) =>
      kind === 'without-stalls' ? samples.get(peer)?.withoutStallsMs : samples.get(peer)?.measuredMs,
    isResponsive: (peer) => clock.monotonic() - (deps.lastReceived(peer) ?? -SUSPECT_MS) < SUSPECT_MS,
    isSilent: (peer) =>
      clock.monotonic() - Math.max(deps.lastReceived(peer) ?? 0, since.get(peer) ?? 0) >= SUSPECT_MS,
    up(peer) {
      samples.set(peer, new RoundTrips());
      since.set(peer, clock.monotonic());
      void settle(peer);
    },
    down(peer) {
      samples.delete(peer);
      since.delete(peer);
    },
    close: () => cancel?.(),
  };
}
