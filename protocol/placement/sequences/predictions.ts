import { BoundedMap } from '../../core/bounded-map.ts';

/** Time within which a request confirms a prediction, s. */
const CONFIRM_S = 300;
/** Maximum number of files with open predictions. The oldest then count as failed. */
const OPEN_MAX = 4_096;
/** Failures with which a tally starts, so that nothing is replicated before some predictions have come true. */
const PRIOR = 4;
/** Outcomes after which a tally halves, so that it follows changes. */
const OUTCOMES_MAX = 1_024;

/** How often predictions of one sort have come true. */
export class PredictionTally {
  #confirmed = 0;
  #failed = 0;
  #open = 0;

  /**
   * An open prediction counts as failed, so a client cannot cause many more replications than were confirmed before.
   */
  get chance(): number {
    return this.#confirmed / (this.#confirmed + this.#failed + this.#open + PRIOR);
  }

  open(): void {
    this.#open += 1;
  }

  close(isConfirmed: boolean): void {
    this.#open -= 1;
    if (isConfirmed) this.#confirmed += 1;
    else this.#failed += 1;
    if (this.#confirmed + this.#failed <= OUTCOMES_MAX) return;
    this.#confirmed /= 2;
    this.#failed /= 2;
  }
}

interface Prediction {
  readonly at: number;
  readonly tallies: PredictionTally[];
}

/**
 * The files for which sequences have predicted a request, whether or not they were replicated. Times are in seconds.
 */
export class Predictions<File> {
  readonly #open = new BoundedMap<File, Prediction>(OPEN_MAX);

  add(file: File, tally: PredictionTally, now: number): void {
    const known = this.#open.get(file);
    if (known?.tallies.includes(tally)) return;
    tally.open();
    if (known) known.tallies.push(tally);
    else for (const [, oldest] of this.#open.set(file, { at: now, tallies: [tally] })) close(oldest, false);
  }

  /** Returns whether the request was predicted. */
  requested(file: File, now: number): boolean {
    const prediction = this.#open.get(file);
    if (!prediction) return false;
    const isConfirmed = now - prediction.at <= CONFIRM_S;
    this.#open.delete(file);
    close(prediction, isConfirmed);
    return isConfirmed;
  }

  expire(now: number): void {
    for (const [file, prediction] of this.#open) {
      if (Math.abs(now - prediction.at) <= CONFIRM_S) return;
      this.#open.delete(file);
      close(prediction, false);
    }
  }
}

function close({ tallies }: Prediction, isConfirmed: boolean): void {
  for (const tally of tallies) tally.close(isConfirmed);
}
