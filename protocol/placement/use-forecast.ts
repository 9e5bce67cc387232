import { BoundedMap } from '../core/bounded-map.ts';

/** Half-life of a prediction's weight, s. It equals that of the slowest request count. */
const HALF_LIFE_S = 184_320;
/** Weight of the wider class as a prior for a narrower one, in predictions. */
const PRIOR_PREDICTIONS = 4;
/** Time after which a request no longer belongs to the visit, crowd or stream that began a prediction, s. */
const LATE_S = 120;
/** Maximum factor by which the observed time is extrapolated. */
const REACH_MAX = 16;
/**
 * Least share of all open predictions that is expected to come true. Below this share, extrapolate nothing: a few
 * popular files cause it.
 */
const PENDING_MIN = 1 / 5;
/** Maximum numbers of resources with open predictions, and of classes. */
const RESOURCES_MAX = 16_384;
const CLASSES_MAX = 16_384;

/** Decayed numbers of predictions: all, those that a request has confirmed, and those for which it came late. */
class Tally {
  predictions = 0;
  confirmed = 0;
  late = 0;
  #firstAt = 0;
  #at = 0;

  open(now: number): void {
    const decay = 2 ** (Math.min(0, this.#at - now) / HALF_LIFE_S);
    this.#firstAt ||= now;
    this.predictions = this.predictions * decay + 1;
    this.confirmed *= decay;
    this.late *= decay;
    this.#at = Math.max(this.#at, now);
  }

  confirm(openedAt: number, now: number): void {
    const weight = 2 ** (Math.min(0, openedAt - this.#at) / HALF_LIFE_S);
    this.confirmed += weight;
    if (now - openedAt > Math.min(LATE_S, (now - this.#firstAt) / REACH_MAX)) this.late += weight;
  }

  /**
   * Returns the share of the open predictions that will be confirmed once `reach` times the observed time has passed.
   */
  pending(reach: number): number {
    return 1 - (1 - this.late / (this.predictions + PRIOR_PREDICTIONS)) ** (Math.min(REACH_MAX, reach) - 1);
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    this.#firstAt = Math.min(this.#firstAt, now);
    this.#at = Math.min(this.#at, now);
  }
}

/**
 * Forecasts whether clients of this PoP will want a file that others have requested elsewhere. Each such file is a
 * prediction for its classes, whether it is replicated or not, so learning costs no bytes. A prediction has failed
 * until a request confirms it, so a flood of unwanted files stops its own replication. Resources and classes are
 * numbered; times are s.
 */
export class UseForecast {
  readonly #all = new Tally();
  readonly #classes = new BoundedMap<number, Tally>(CLASSES_MAX);
  readonly #predictions = new BoundedMap<
    number,
    readonly { readonly tallies: readonly Tally[]; readonly at: number }[]
  >(RESOURCES_MAX);
  #turns: number[] = [];

  /** Begins a prediction in each of the classes in which the resource has none. */
  open(resource: number, classes: readonly number[], now: number): void {
    const predictions = this.#predictions.get(resource) ?? [];
    const tallies = [this.#all, ...classes.map((id) => this.#tallyOf(id))].filter(
      (tally) => !predictions.some((prediction) => prediction.tallies.includes(tally)),
    );
    if (tallies.length === 0) return;
    for (const tally of tallies) tally.open(now);
    // `slice` and `concat` reserve no room to grow.
    this.#predictions.set(resource, predictions.concat({ tallies: tallies.slice(), at: now }));
  }

  /** Returns up to `count` resources with open predictions, each time the next ones. */
  takeTurn(count: number): number[] {
    if (this.#turns.length === 0) this.#turns = [...this.#predictions.keys()];
    return this.#turns.splice(0, count).filter((resource) => this.has(resource));
  }

  has(resource: number): boolean {
    return this.#predictions.has(resource);
  }

  /** Ends the predictions of a resource because a replica of it has served a client, or would have. */
  confirm(resource: number, now: number): void {
    for (const { tallies, at } of this.#predictions.get(resource) ?? [])
      for (const tally of tallies) tally.confirm(at, now);
    this.#predictions.delete(resource);
  }

  /** Ends the predictions of a resource as failures. */
  drop(resource: number): void {
    this.#predictions.delete(resource);
  }

  /** See `Tally.pending`. */
  pending(reach: number): number {
    const pending = this.#all.pending(reach);
    return pending < PENDING_MIN ? 0 : pending;
  }

  /**
   * Returns the chance of use for a file of these classes, widest first. `guess` holds as long as they have no
   * predictions.
   */
  chance(classes: readonly number[], guess: number, reach: number): number {
    // The first files that a PoP hears of are the most popular, so one class alone would promise too much.
    const pendingMax = this.pending(reach);
    return classes.reduce((wider, id) => {
      const tally = this.#classes.get(id);
      if (!tally) return wider;
      const { predictions, confirmed } = tally;
      const expected = confirmed + (predictions - confirmed) * Math.min(pendingMax, tally.pending(reach));
      return Math.min(1, (expected + PRIOR_PREDICTIONS * wider) / (predictions + PRIOR_PREDICTIONS));
    }, guess);
  }

  #tallyOf(id: number): Tally {
    const known = this.#classes.get(id);
    if (known) return known;
    const tally = new Tally();
    this.#classes.set(id, tally);
    return tally;
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    for (const tally of [this.#all, ...this.#classes.values()]) tally.setBack(now);
  }
}
