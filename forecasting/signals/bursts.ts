import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { AggregateRate } from './aggregate-rate.ts';

// Burst detection. Content can go viral within seconds, long before the next forecast. A fixed threshold cannot detect
// that, because ten requests per second are a burst for one URL and a lull for another.
//
// A file that usually gets one request per minute starts to get twenty per second. Each count that fits a burst better
// than the usual rate adds evidence, and each other count removes some. When the evidence reaches the threshold, the
// detector reports a `rise`. Once the file is stored here, the burst reporter tells the peers, which may replicate it.
//
// - One count contributes only a part of the threshold, so a spike within a single count is not a burst.
// - A false alarm raises the threshold of its key for a while. Any burst that ends within `CLUMP_HALVES` half-lives
//   counts as one, and so does evidence that comes near the threshold and fades. A longer burst does not.
// - Demand that returns to its long-term rate after a slump or an outage is not a burst.
// - Memory is bounded by `keysMax`.

export interface BurstOptions {
  /** Maximum number of keys. Evicts the one with the oldest request. */
  readonly keysMax: number;
  /** Ratio of a burst to the usual rate. Smaller bursts are detected later. */
  readonly ratio: number;
  /** Ratio of a steep burst, which is detected separately. For keys with few requests, it needs fewer of them. */
  readonly steepRatio: number;
  /** Threshold for a steep burst, as a share of `threshold`. Lower, because random rises are rarely steep. */
  readonly steepShare: number;
  /**
   * How much lower the threshold is, nats, if counts cover an e times longer time: there are fewer of them to cause
   * false alarms.
   */
  readonly looks: number;
  /**
   * Log-likelihood ratio at which a burst is reported, nats. The rate of false alarms is proportional to about
   * e^−threshold.
   */
  readonly threshold: number;
  /** Half-life of the usual rate, ms. */
  readonly usualMs: number;
  /** Length of the blocks in which dispersion is measured, ms. A client's visit must fit into one. */
  readonly blockMs: number;
  /** Minimum of the usual rate, requests per ms, so that a few requests for a rare key are not a burst. */
  readonly leastRate: number;
  /** Half-life of the current rate, ms. It decides when a burst ends. */
  readonly currentMs: number;
  /** A burst ends below this ratio of the current to the usual rate. Lower than `ratio`, for hysteresis. */
  readonly fallRatio: number;
  /**
   * Half-life of the long-term rate, ms. Demand that recovers to this rate after a slump or an outage is not a burst.
   */
  readonly longMs: number;
  /**
   * The threshold of busy keys is higher, because their requests are more clustered than a Poisson process: by this
   * factor for each request per second, up to `busyBarMax`.
   */
  readonly busyBar: number;
  readonly busyBarMax: number;
  /** Time after the first step in which no bursts are reported, ms, so that a restart does not cause false alarms. */
  readonly warmUpMs: number;
  /** A key without requests for this long after the first step was not busy before, so it needs no warm-up, ms. */
  readonly newAfterMs: number;
}

/** For counts of one to ten seconds at the edge. Optimized for the NASA request rates of July 1995. */
export const FAST_BURSTS: BurstOptions = {
  keysMax: 16_384,
  ratio: 4,
  steepRatio: 10,
  steepShare: 0.75,
  looks: 1,
  threshold: 22,
  usualMs: 600_000,
  blockMs: 15_000,
  leastRate: 1 / 60_000,
  currentMs: 15_000,
  fallRatio: 2,
  longMs: 10_800_000,
  busyBar: 1,
  busyBarMax: 3,
  warmUpMs: 120_000,
  newAfterMs: 30_000,
};

/** For counts of a minute, compared with the forecast. Detects smaller and slower bursts. */
export const MINUTE_BURSTS: BurstOptions = {
  keysMax: 65_536,
  ratio: 3,
  steepRatio: 10,
  steepShare: 1,
  looks: 0,
  threshold: 13,
  usualMs: 1_800_000,
  blockMs: 300_000,
  leastRate: 1 / 600_000,
  currentMs: 180_000,
  fallRatio: 1.5,
  longMs: 21_600_000,
  busyBar: 0,
  busyBarMax: 0,
  warmUpMs: 900_000,
  newAfterMs: 900_000,
};

/** Maximum share of the threshold that a single count contributes, so that the requests of one page are not a burst. */
const STEP_SHARE = 0.6;
/** Factor by which the usual rate adapts more slowly during a burst. */
const ADAPT_SLOWER = 4;
/** Weight of the minimum rate, as a share of a half-life of observation. */
const PRIOR_SHARE = 0.1;
/** Ratio of the half-life of dispersion and threshold to that of the usual rate. */
const LONGER = 24;
/** Dispersion of a new key: that of a Poisson process. */
const DISPERSION_NEW = 1;
/** Maximum squared deviation of a block, relative to its Poisson variance. */
const SURPRISE_MAX = 100;
/**
 * After a false alarm, the threshold of the key is this many times the highest evidence, up to `BAR_MAX` times
 * `threshold`.
 */
const BAR_OVER_PEAK = 1.6;
const BAR_MAX = 4;
/** A burst that is shorter than this many half-lives of the current rate was a false alarm. */
const CLUMP_HALVES = 5;
/** Maximum length of a step, in half-lives of the current rate. */
const STALE_HALVES = 40;

interface KeyState {
  readonly firstAt: number;
  at: number;
  /** Decayed sums of requests and ms. Their ratio is the usual rate. */
  requests: number;
  time: number;
  /** The same for the long-term rate. */
  longRequests: number;
  longTime: number;
  /** Current rate, requests per ms. */
  current: number;
  /** Ratio of variance to mean of the counts of blocks. */
  dispersion: number;
  /** The current block: its length so far, its requests, and the expected ones. */
  blockTime: number;
  blockSeen: number;
  blockMean: number;
  /**
   * Cumulative evidence for a burst and for a steep one, its peak since it was last 0, and the threshold of this key.
   */
  evidence: number;
  steep: number;
  peak: number;
  bar: number;
  riseAt: number;
  active: boolean;
  /** `AggregateRate.lostMs` at the last step. */
  lost: number;
}

/**
 * Detects bursts by cumulative sums of Poisson log-likelihood ratios (Page 1954; Lucas 1985 for counts), one for each
 * of two ratios, divided by the dispersion of the key's counts. Reports one `rise`, then one `fall`. Ignores outages of
 * all keys. Time must not decrease, and steps without requests can be omitted.
 */
export class BurstDetector {
  readonly #options: BurstOptions;
  readonly #states: BoundedMap<string, KeyState>;
  #whole = new AggregateRate();
  readonly #logRatio: number;
  readonly #logSteepRatio: number;
  #since: number | undefined;

  constructor(options: BurstOptions = FAST_BURSTS) {
    this.#options = options;
    this.#states = new BoundedMap(options.keysMax);
    this.#logRatio = Math.log(options.ratio);
    this.#logSteepRatio = Math.log(options.steepRatio);
  }

  /** Forgets all rates, and warms up again. */
  reset(): void {
    this.#states.clear();
    this.#whole = new AggregateRate();
    this.#since = undefined;
  }

  /** Number of keys. */
  get size(): number {
    return this.#states.size;
  }

  /** Returns how much of the warm-up is left at `atMs`, ms. It begins with the first request. */
  warmUpLeftMs(atMs: number): number {
    return Math.max(0, this.#options.warmUpMs - Math.max(0, atMs - (this.#since ?? atMs)));
  }

  /** Whether `key` is bursting. */
  active(key: string): boolean {
    return this.#states.get(key)?.active ?? false;
  }

  /**
   * Adds the number of requests for `key` since its last step, or for a new key within the `spanMs` before `atMs`.
   * `expected` is the forecast for this time. It replaces the usual rate if it is higher.
   */
  step(
    key: string,
    atMs: number,
    count: number,
    expected?: number,
    spanMs = 1000,
  ): 'rise' | 'fall' | undefined {
    const { ratio, threshold, currentMs, usualMs, fallRatio, warmUpMs, newAfterMs } = this.#options;
    const requests = count > 0 && count < Number.POSITIVE_INFINITY ? count : 0;
    this.#whole.step(atMs, requests, spanMs);
    const known = this.#states.get(key);
    if (known === undefined && requests === 0) return undefined;
    if (this.#since === undefined) this.#since = atMs;
    const state = known ?? this.#open(atMs - spanMs);
    if (requests > 0) this.#states.set(key, state);
    const span = Math.max(1, Math.min(atMs - state.at, STALE_HALVES * currentMs));
    // The counts of several PoPs for the same time share one forecast. The first one has used it.
    const isFirst = known === undefined || atMs > state.at;
    const forecast = isFirst && expected !== undefined && expected >= 0 ? expected / span : 0;
    state.at = Math.max(state.at, atMs);
    const usual = this.#usualRate(state, forecast);
    const needed = state.bar * this.#lookFactor(Math.min(spanMs, span)) * this.#busyFactor(usual);
    const evidence = this.#addEvidence(state, requests, usual * span, needed);
    this.#updateRates(state, requests, span, usual);
    if (state.active) {
      if (state.current >= fallRatio * usual) return undefined;
      state.active = false;
      // After a real burst, the threshold stays the same, so that the next one is detected as soon.
      if (state.at - state.riseAt > CLUMP_HALVES * currentMs) state.peak = 0;
      this.#settle(state);
      return 'fall';
    }
    if (evidence === 0 && state.peak > 0) this.#settle(state);
    const forget = 0.5 ** (span / (LONGER * usualMs));
    state.bar = threshold + (state.bar - threshold) * forget;
    if (evidence < needed) return undefined;
    if (atMs - this.#since < warmUpMs && state.firstAt - this.#since < newAfterMs) {
      this.#settle(state);
      return undefined;
    }
    state.active = true;
    state.riseAt = state.at;
    state.current = Math.max(state.current, ratio * usual);
    return 'rise';
  }

  /** The requests per ms that are expected without a burst. */
  #usualRate(state: KeyState, forecast: number): number {
    const { leastRate, usualMs } = this.#options;
    const prior = PRIOR_SHARE * usualMs;
    const learned = (state.requests + leastRate * prior) / (state.time + prior);
    const long = (state.longRequests + leastRate * prior) / (state.longTime + prior);
    return Math.max(learned, forecast, leastRate, long);
  }

  /** Adds a count to the evidence for a burst. Returns the evidence, which reports a burst if it reaches `needed`. */
  #addEvidence(state: KeyState, requests: number, mean: number, needed: number): number {
    const { ratio, steepRatio, steepShare } = this.#options;
    const most = STEP_SHARE * needed;
    const gain = (requests * this.#logRatio - (ratio - 1) * mean) / state.dispersion;
    const steepGain = (requests * this.#logSteepRatio - (steepRatio - 1) * mean) / state.dispersion;
    state.evidence = Math.max(0, state.evidence + Math.min(gain, most));
    state.steep = Math.max(0, state.steep + Math.min(steepGain, steepShare * most));
    const evidence = Math.max(state.evidence, state.steep / steepShare);
    state.peak = Math.max(state.peak, evidence);
    return evidence;
  }

  #updateRates(state: KeyState, requests: number, span: number, usual: number): void {
    const { currentMs, usualMs, longMs } = this.#options;
    const keepCurrent = 0.5 ** (span / currentMs);
    state.current = state.current * keepCurrent + (1 - keepCurrent) * (requests / span);
    const slower = state.active ? ADAPT_SLOWER : 1;
    const keep = 0.5 ** (span / (slower * usualMs));
    state.requests = state.requests * keep + requests;
    state.time = state.time * keep + span;
    // An outage affects all keys, so it does not change the long-term rate of this one.
    const lost = this.#whole.lostMs - state.lost;
    state.lost = this.#whole.lostMs;
    const observed = this.#whole.out ? 0 : Math.max(0, span - lost);
    if (observed === 0) return;
    const keepLong = 0.5 ** (observed / (slower * longMs));
    state.longRequests = state.longRequests * keepLong + requests;
    state.longTime = state.longTime * keepLong + observed;
    this.#updateDispersion(state, requests, usual * span, observed);
  }

  /**
   * Factor of the threshold for the length of a step. Short steps are more frequent, so they cause more false alarms.
   */
  #lookFactor(spanMs: number): number {
    const { looks, threshold } = this.#options;
    return looks === 0 || spanMs <= 1000 ? 1 : 1 - (looks * Math.log(spanMs / 1000)) / threshold;
  }

  /** Factor of the threshold for the usual rate, requests per ms. */
  #busyFactor(usual: number): number {
    const { busyBar, busyBarMax } = this.#options;
    return 1 + Math.min(busyBarMax, busyBar * usual * 1000);
  }

  /** Clears the evidence after a false alarm, and raises the threshold above it. */
  #settle(state: KeyState): void {
    const { threshold } = this.#options;
    state.bar = Math.min(BAR_MAX * threshold, Math.max(state.bar, BAR_OVER_PEAK * state.peak));
    state.evidence = 0;
    state.steep = 0;
    state.peak = 0;
  }

  /** Updates the dispersion when a block is complete. Ignores blocks during a burst. */
  #updateDispersion(state: KeyState, requests: number, mean: number, observed: number): void {
    const { blockMs, usualMs } = this.#options;
    state.blockSeen += requests;
    state.blockMean += mean;
    state.blockTime += observed;
    if (state.blockTime < blockMs) return;
    if (!state.active && state.blockMean > 0) {
      const deviation = state.blockSeen - state.blockMean;
      const surprise = Math.min(SURPRISE_MAX, (deviation * deviation) / state.blockMean);
      const keep = 0.5 ** (state.blockTime / (LONGER * usualMs));
      state.dispersion = Math.max(1, state.dispersion * keep + (1 - keep) * surprise);
    }
    state.blockTime = 0;
    state.blockSeen = 0;
    state.blockMean = 0;
  }

  #open(at: number): KeyState {
    return {
      firstAt: at,
      at,
      requests: 0,
      time: 0,
      longRequests: 0,
      longTime: 0,
      current: 0,
      dispersion: DISPERSION_NEW,
      blockTime: 0,
      blockSeen: 0,
      blockMean: 0,
      evidence: 0,
      steep: 0,
      lost: this.#whole.lostMs,
      peak: 0,
      bar: this.#options.threshold,
      riseAt: at,
      active: false,
    };
  }
}
