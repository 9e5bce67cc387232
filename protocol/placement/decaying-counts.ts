import { moveToNow } from '../core/clock-steps.ts';

/** Time in which each of the four counts halves, s: 6 minutes, 48 minutes, 6.4 hours and 51 hours. */
const HALF_LIVES_S = [360, 2_880, 23_040, 184_320] as const;

/** Number of counts for each resource. */
export const SPEEDS = HALF_LIVES_S.length;

const SCRATCH = new Float64Array(SPEEDS);
/** Most requests that a lagging forecast expects in a pause, as a multiple of those before it. */
const LAG_MAX = 8;

/** `factor` to the power of 8: each half-life is 8 times the one before, so one exponential serves all four. */
function eighthPower(factor: number): number {
  const square = factor * factor;
  const fourth = square * square;
  return fourth * fourth;
}

const slowestDecay = (seconds: number): number => Math.exp((-Math.LN2 / HALF_LIVES_S[3]) * seconds);

/**
 * Converts a decayed count to requests per second. The rate is less than one request per `silence`, the seconds since
 * the last request, so it falls within minutes when a popular resource is no longer requested.
 */
export function rateOf(count: number, speed: number, silence: number): number {
  const rate = (count * Math.LN2) / (HALF_LIVES_S[speed] ?? 1);
  return rate / (1 + rate * silence);
}

/** Estimates the count of a speed from one with another half-life, as if the requests before the last had been evenly spread. */
export function countAt(speed: number, count: number, halfLife: number, silence: number): number {
  const own = HALF_LIVES_S[speed] ?? 1;
  const earlier = Math.max(0, count * 2 ** (silence / halfLife) - 1);
  return (1 + (earlier * own) / halfLife) * 2 ** (-silence / own);
}

/** Requests for numbered resources, each in four counts that halve at different speeds. Times are in seconds. */
export class DecayingCounts {
  readonly #counts: Float32Array;
  readonly #requestedAt: Float64Array;

  constructor(capacity: number) {
    this.#counts = new Float32Array(SPEEDS * capacity);
    this.#requestedAt = new Float64Array(capacity);
  }

  has(resource: number): boolean {
    return (this.#requestedAt[resource] ?? 0) > 0;
  }

  /** Time since the last request, s. */
  silence(resource: number, now: number): number {
    return Math.max(0, now - (this.#requestedAt[resource] ?? 0));
  }

  add(resource: number, now: number, requests = 1): void {
    const elapsed = this.silence(resource, now);
    const first = SPEEDS * resource;
    let decay = slowestDecay(elapsed);
    for (let i = first + SPEEDS - 1; i >= first; i -= 1) {
      this.#counts[i] = (this.#counts[i] ?? 0) * decay + requests;
      decay = eighthPower(decay);
    }
    if (elapsed > 0) this.#requestedAt[resource] = now;
  }

  /** Writes the four counts as they are at `now` to `counts`, the fastest first. */
  read(resource: number, now: number, counts: Float64Array): void {
    const first = SPEEDS * resource;
    let decay = slowestDecay(this.silence(resource, now));
    for (let speed = SPEEDS - 1; speed >= 0; speed -= 1) {
      counts[speed] = (this.#counts[first + speed] ?? 0) * decay;
      decay = eighthPower(decay);
    }
  }

  /**
   * Whether a forecast of `rate` requests per second may only lag behind the requests of the last hours. It does not if
   * most requests are from earlier days, or if it would have brought many times more of them since the last one.
   */
  explains(resource: number, rate: number, now: number): boolean {
    this.read(resource, now, SCRATCH);
    const [, , ofHours = 0, ofDays = 0] = SCRATCH;
    return ofDays < 2 * ofHours && rate * this.silence(resource, now) < LAG_MAX * ofHours;
  }

  /** Writes the time since the last request, s, and the counts as they were then to `fields`, from `offset` on. */
  save(resource: number, now: number, fields: Float32Array, offset: number): void {
    fields[offset] = this.silence(resource, now);
    for (let speed = 0; speed < SPEEDS; speed += 1)
      fields[offset + 1 + speed] = this.#counts[SPEEDS * resource + speed] ?? 0;
  }

  /** Reads what `save` wrote at the time `savedAt`. */
  restore(resource: number, savedAt: number, fields: Float32Array, offset: number): void {
    this.#requestedAt[resource] = savedAt - (fields[offset] ?? savedAt);
    for (let speed = 0; speed < SPEEDS; speed += 1)
      this.#counts[SPEEDS * resource + speed] = fields[offset + 1 + speed] ?? 0;
  }

  /** Forgets a resource, so that its number can be given to another one. */
  clear(resource: number): void {
    this.#counts.fill(0, SPEEDS * resource, SPEEDS * (resource + 1));
    this.#requestedAt[resource] = 0;
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    moveToNow(this.#requestedAt, now);
  }
}
