import { BoundedMap } from '../core/bounded-map.ts';

/** Time after which a trial counts half, s: that of the slowest count of requests. */
const HALF_LIFE_S = 184_320;
/** Number of trials for which the chance of the wider class counts in a narrower one. */
const PRIOR_TRIALS = 4;
/** Time after which a request no longer belongs to the visit, crowd or stream that began a trial, s. */
const LATE_S = 120;
/** Maximum factor by which the observed time is extrapolated. */
const REACH_MAX = 16;
/** Least share of all open trials that is expected to come true. Less is due to a few popular files, and soon ends. */
const PENDING_MIN = 1 / 5;
/** Maximum numbers of resources with open trials, and of classes. */
const RESOURCES_MAX = 16_384;
const CLASSES_MAX = 16_384;

/** Decayed numbers of trials: all, those that a request has confirmed, and those for which it came late. */
class Tally {
  trials = 0;
  confirmed = 0;
  late = 0;
  #firstAt = 0;
  #at = 0;

  open(now: number): void {
    const decay = 2 ** (Math.min(0, this.#at - now) / HALF_LIFE_S);
    this.#firstAt ||= now;
    this.trials = this.trials * decay + 1;
    this.confirmed *= decay;
    this.late *= decay;
    this.#at = Math.max(this.#at, now);
  }

  confirm(openedAt: number, now: number): void {
    const weight = 2 ** ((openedAt - this.#at) / HALF_LIFE_S);
    this.confirmed += weight;
    if (now - openedAt > Math.min(LATE_S, (now - this.#firstAt) / REACH_MAX)) this.late += weight;
  }

  /** Returns the share of the open trials that will be confirmed once `reach` times the observed time has passed. */
  pending(reach: number): number {
    return 1 - (1 - this.late / (this.trials + PRIOR_TRIALS)) ** (Math.min(REACH_MAX, reach) - 1);
  }
}

/**
 * Forecasts whether clients of this PoP will want a file that others have requested elsewhere. Each such file is a
 * trial for its classes, whether it is copied or not, so learning costs no bytes. A trial has failed until a request
 * confirms it, so a flood of unwanted files stops its own copies. Resources and classes are numbered; times are s.
 */
export class UseForecast {
  readonly #all = new Tally();
  readonly #classes = new BoundedMap<number, Tally>(CLASSES_MAX);
  readonly #trials = new BoundedMap<
    number,
    readonly { readonly tallies: readonly Tally[]; readonly at: number }[]
  >(RESOURCES_MAX);
  #turns: number[] = [];

  /** Begins a trial in each of the classes in which the resource has none. */
  open(resource: number, classes: readonly number[], now: number): void {
    const trials = this.#trials.get(resource) ?? [];
    const tallies = [this.#all, ...classes.map((id) => this.#tallyOf(id))].filter(
      (tally) => !trials.some((trial) => trial.tallies.includes(tally)),
    );
    if (tallies.length === 0) return;
    for (const tally of tallies) tally.open(now);
    // `slice` and `concat` reserve no room to grow.
    this.#trials.set(resource, trials.concat({ tallies: tallies.slice(), at: now }));
  }

  /** Returns up to `count` resources with open trials, each time the next ones. */
  takeTurn(count: number): number[] {
    if (this.#turns.length === 0) this.#turns = [...this.#trials.keys()];
    return this.#turns.splice(0, count).filter((resource) => this.has(resource));
  }

  has(resource: number): boolean {
    return this.#trials.has(resource);
  }

  /** Ends the trials of a resource because a copy of it has served a client, or would have. */
  confirm(resource: number, now: number): void {
    for (const { tallies, at } of this.#trials.get(resource) ?? [])
      for (const tally of tallies) tally.confirm(at, now);
    this.#trials.delete(resource);
  }

  /** Ends the trials of a resource as failures. */
  drop(resource: number): void {
    this.#trials.delete(resource);
  }

  /** See `Tally.pending`. */
  pending(reach: number): number {
    const pending = this.#all.pending(reach);
    return pending < PENDING_MIN ? 0 : pending;
  }

  /** Returns the chance of use for a file of these classes, widest first. `guess` holds as long as they have no trials. */
  chance(classes: readonly number[], guess: number, reach: number): number {
    // The first files that a PoP hears of are the most popular, so one class alone would promise too much.
    const pendingMax = this.pending(reach);
    return classes.reduce((wider, id) => {
      const tally = this.#classes.get(id);
      if (!tally) return wider;
      const { trials, confirmed } = tally;
      const expected = confirmed + (trials - confirmed) * Math.min(pendingMax, tally.pending(reach));
      return Math.min(1, (expected + PRIOR_TRIALS * wider) / (trials + PRIOR_TRIALS));
    }, guess);
  }

  #tallyOf(id: number): Tally {
    const known = this.#classes.get(id);
    if (known) return known;
    const tally = new Tally();
    this.#classes.set(id, tally);
    return tally;
  }
}
