import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { declareLimit, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import { TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { ERROR, ensure } from './frames.ts';

/** Resets and unnecessary frames of one connection. */
const OVERHEAD = { perSecond: 30, burst: 1_000 };
/** Control frames that each frame of a response justifies, plus one per KiB. */
const CREDIT_PER_FRAME = 4;
/** Resets of one client network. The burst allows a browser to cancel all its streams. */
const RESETS = { perSecond: 50, burst: 128 };
/** Time for which requests of a network with too many resets are held back, unless they are hits, real ms. */
const HOLD_MS = 250;
/** Maximum number of networks whose resets are remembered. */
const NETWORKS_MAX = 16_384;
/** Maximum number of concurrent streams of a connection. */
export const STREAMS_MAX = 128;

export type Http2Limits = Readonly<Record<'streams' | 'overhead' | 'resets' | 'buffers', Limit>>;

export const declareHttp2Limits = (metrics: Metrics, bufferBytes: number): Http2Limits => ({
  buffers: declareLimit(metrics, 'thread.buffers', { max: bufferBytes }),
  streams: declareLimit(metrics, 'connection.streams', { max: STREAMS_MAX }),
  overhead: declareLimit(metrics, 'connection.frames', { max: OVERHEAD.burst }),
  resets: declareLimit(metrics, 'client.resets', { max: RESETS.burst }),
});

/** Limits the frames of a connection that cause work without serving a request. */
export class Overhead {
  /** Whether the connection should end while its client can still cancel the streams that are open or on their way. */
  isNearLimit = false;
  readonly #clock: Clock;
  readonly #limit: Limit;
  readonly #bucket: TokenBucket;
  #credit = 0;

  constructor(clock: Clock, limit: Limit) {
    this.#clock = clock;
    this.#limit = limit;
    this.#bucket = new TokenBucket(OVERHEAD, clock.monotonic());
  }

  /** Counts a frame of a response, to which clients may react with WINDOW_UPDATE, PRIORITY or PING. */
  earn(bytes: number): void {
    this.#credit += CREDIT_PER_FRAME + (bytes >> 10);
  }

  /** Counts a frame that responses may justify. Throws a `ConnectionError` at the limit. */
  spend(): void {
    if (this.#credit > 0) this.#credit--;
    else this.waste();
  }

  /** Counts a frame that responses do not justify. Throws a `ConnectionError` at the limit. */
  waste(): void {
    const now = this.#clock.monotonic();
    ensure(this.#bucket.take(now), ERROR.enhanceYourCalm, 'too many resets or control frames');
    const left = this.#bucket.available(now);
    this.isNearLimit = left < 3 * STREAMS_MAX;
    this.#limit.record(Math.round(OVERHEAD.burst - left));
  }
}

/** Counts resets by client network, because an attacker could evade `Overhead` by reconnecting. */
export class NetworkResets {
  readonly #clock: Clock;
  readonly #limit: Limit;
  readonly #buckets = new BoundedMap<string, TokenBucket>(NETWORKS_MAX);

  constructor(clock: Clock, limit: Limit) {
    this.#clock = clock;
    this.#limit = limit;
  }

  count(network: string): void {
    const now = this.#clock.monotonic();
    const bucket = this.#buckets.get(network) ?? new TokenBucket(RESETS, now);
    this.#buckets.set(network, bucket);
    // The debt is limited, so that the network recovers within seconds after an attack.
    if (bucket.available(now) > -RESETS.burst) bucket.spend(now, 1);
    this.#limit.record(Math.round(RESETS.burst - Math.max(0, bucket.available(now))));
  }

  /** Returns the time for which a new request should wait for its reset before it reaches the slow path, real ms. */
  delayMs(network: string): number {
    if ((this.#buckets.get(network)?.available(this.#clock.monotonic()) ?? 0) >= 0) return 0;
    this.#limit.reject();
    return HOLD_MS;
  }
}
