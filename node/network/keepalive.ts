import type { PopId } from '../../protocol/ids.ts';
import type { Clock } from '../../protocol/ports/clock.ts';
import type { Random } from '../../protocol/ports/random.ts';

/** Interval between pings to one peer, real ms. */
const PERIOD_MS = 5_000;
const DEADLINE_MS = 5_000;
/** Number of recent round trips per peer. Their minimum estimates the latency without queueing. */
const SAMPLES = 24;
/** Time without any data after which a peer counts as dead, real ms. */
const SILENCE_MS = 20_000;
/** Time without any data after which a connection may be broken: the longest interval and a round trip, real ms. */
const DOUBT_MS = 6_500;
/** Number and spacing of extra pings on a new connection. A busy start must not make a near peer look distant. */
const FIRST_SAMPLES = 16;
const FIRST_PAUSE_MS = 200;
/** Timer delay that indicates a blocked event loop, ms. Silence is then not the peer's fault. */
const LATE_MS = 1_000;

export interface KeepAliveDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly connected: () => readonly PopId[];
  readonly ping: (peer: PopId, deadlineMs: number) => Promise<unknown>;
  /** Returns when the peer last sent data on a request stream, monotonic ms. */
  readonly lastReceived: (peer: PopId) => number | undefined;
  readonly dead: (peer: PopId) => void;
  /** Called after each round of pings, for other periodic work. */
  readonly tick: () => void;
}

/** Measures round trips and detects peers that disappear without closing their connection. */
export interface KeepAlive {
  roundTripMs(peer: PopId): number | undefined;
  /** Whether data from a peer is arriving as often as on a working connection. */
  isResponsive(peer: PopId): boolean;
  up(peer: PopId): void;
  down(peer: PopId): void;
  close(): void;
}

export function createKeepAlive(deps: KeepAliveDeps): KeepAlive {
  const { clock } = deps;
  const samples = new Map<PopId, number[]>();
  const since = new Map<PopId, number>();
  let cancel: (() => void) | undefined;
  let expected = 0;

  const measure = async (peer: PopId) => {
    const began = clock.monotonic();
    try {
      await deps.ping(peer, DEADLINE_MS);
      const list = samples.get(peer);
      list?.push(clock.monotonic() - began);
      if (list && list.length > SAMPLES) list.shift();
    } catch {
      // A failed ping proves nothing. A peer counts as dead after `SILENCE_MS` without any data.
    }
  };
  const settle = async (peer: PopId) => {
    // Discard the first sample: that ping also opens the stream, which takes several round trips.
    await measure(peer);
    samples.get(peer)?.splice(0);
    for (let i = 0; i < FIRST_SAMPLES && samples.has(peer); i += 1) {
      await measure(peer);
      await new Promise<void>((resolve) => clock.after(FIRST_PAUSE_MS, resolve));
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
    roundTripMs: (peer) => {
      const list = samples.get(peer);
      return list && list.length > 0 ? Math.min(...list) : undefined;
    },
    isResponsive: (peer) => clock.monotonic() - (deps.lastReceived(peer) ?? -DOUBT_MS) < DOUBT_MS,
    up(peer) {
      samples.set(peer, []);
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
