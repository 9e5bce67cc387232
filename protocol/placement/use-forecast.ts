import { BoundedMap } from '../core/bounded-map.ts';

// One request at another PoP says little about a file, but the fate of similar files says much. Each file that clients
// want elsewhere opens a *prediction* for its classes, and the first request here confirms it. That happens whether the
// file is replicated or not, so learning costs no bytes.
//
// A prediction is judged by its age. Of 60 new articles, 5 were requested here in their first minute. The other 55 have
// not failed: they are only a minute old. So each class counts the requests and the time watched for each *span* of ages,
// as a life table does. That gives both the rate of requests now, which ranks the replica against stored files, and the
// chance of a request while it lasts.
//
// - Each span is four times as long as the one before. One that has not been watched yet is assumed to bring as many
//   requests as the last, so interest falls with age until a class shows otherwise.
// - A confirmed prediction counts as watched for its whole span, so that 9 of 10 give a chance of 0.9 whenever they come.
// - A flood of unwanted files adds watched time without requests, and so stops its own replication.

/** The ages at which the spans begin, and at which the last one ends, s. */
const AGES_S = [0, ...Array.from({ length: 11 }, (_, span) => 15 * 4 ** span)];
const SPANS = AGES_S.length - 1;
/** Half-life of the evidence, s. It equals that of the slowest request count. */
const HALF_LIFE_S = 184_320;
/** Weight of the assumption about a span, in predictions that were watched for all of it. */
const PRIOR_PREDICTIONS = 4;
/** Highest chance within one span. Certainty would be an infinite rate. */
const CHANCE_MAX = 0.999;
/** Limits of that assumption: spans beyond the watched ones, and the age, s. */
const REACH = { spans: 2, ageS: 86_400 };
/** Maximum numbers of resources with open predictions, and of classes. */
const RESOURCES_MAX = 16_384;
const CLASSES_MAX = 16_384;

const startOf = (span: number): number => AGES_S[span] ?? 0;
const lengthOf = (span: number): number => startOf(span + 1) - startOf(span);

/** The evidence of one class, by span. */
class Tally {
  readonly requested = new Float64Array(SPANS);
  /** The sum of the times for which predictions were watched, as a multiple of the span's length. */
  readonly watched = new Float64Array(SPANS);
  readonly #open = new Int32Array(SPANS);
  #at = 0;

  /** Changes the number of open predictions in a span, as of `agoS` before `now`. */
  add(span: number, predictions: 1 | -1, now: number, agoS = 0): void {
    this.advance(now);
    this.#open[span] = (this.#open[span] ?? 0) + predictions;
    this.watched[span] = (this.watched[span] ?? 0) + (predictions * agoS) / lengthOf(span);
  }

  /**
   * Returns the weight of the assumption about a span, in predictions. Of 500 that have just entered it, one is soon
   * confirmed by luck. Divided by the little time watched, that would promise a request for each of them.
   */
  weightOfAssumption(span: number): number {
    // Spare the first span, which is assumed to bring nothing, or each new prediction would count as failed.
    const unwatched = span === 0 ? 0 : (this.#open[span] ?? 0) - (this.watched[span] ?? 0);
    return Math.max(PRIOR_PREDICTIONS, unwatched);
  }

  /** Whether a span is near enough to those that were watched to assume anything about it. */
  reaches(span: number): boolean {
    return startOf(span + 1) <= REACH.ageS && (this.watched[Math.max(0, span - REACH.spans)] ?? 0) > 0;
  }

  /** Adds the time that the open predictions have waited since the last call. */
  advance(now: number): void {
    const elapsed = now - this.#at;
    this.#at = now;
    if (elapsed <= 0) return;
    for (let span = 0; span < SPANS; span += 1) {
      // Decay later spans more slowly, because evidence about an age of weeks takes weeks to gather.
      const decay = 2 ** (-elapsed / (HALF_LIFE_S + startOf(span + 1)));
      this.requested[span] = decay * (this.requested[span] ?? 0);
      this.watched[span] =
        decay * (this.watched[span] ?? 0) + ((this.#open[span] ?? 0) * elapsed) / lengthOf(span);
    }
  }
}

interface Prediction {
  readonly resource: number;
  /** Those of all its classes, widest first. */
  readonly tallies: readonly Tally[];
  /** Those in which it counts, because no earlier prediction for the resource does. */
  readonly entered: readonly Tally[];
  readonly openedAt: number;
  span: number;
}

/** Forecasts whether clients of this PoP will want a file that others have requested. Times are s. */
export class UseForecast {
  readonly #classes = new BoundedMap<number, Tally>(CLASSES_MAX);
  /** A resource has a further prediction for each class that it has entered later. */
  readonly #predictions = new BoundedMap<number, readonly Prediction[]>(RESOURCES_MAX);
  /** The open predictions of each span, the oldest first. */
  readonly #spans = Array.from({ length: SPANS }, () => new Set<Prediction>());
  /** No prediction outgrows its span before these times. Finding the first of a large set is slow after many deletions. */
  readonly #dueAt = new Float64Array(SPANS);
  readonly #requests = new Float64Array(SPANS);
  #now = 0;
  #turns: number[] = [];

  /** Opens a prediction in each of the classes, widest first, in which the resource has none. */
  open(resource: number, classes: readonly number[], now: number): void {
    this.#age(now);
    const predictions = this.#predictions.get(resource) ?? [];
    const tallies = classes.map((id) => this.#classes.getOrInsertComputed(id, () => new Tally()));
    const entered = tallies.filter((tally) => !predictions.some((one) => one.entered.includes(tally)));
    if (entered.length === 0) return;
    // Use `slice` and `concat` to save memory: their arrays reserve no room to grow.
    const prediction = { resource, tallies, entered: entered.slice(), openedAt: this.#now, span: 0 };
    for (const tally of prediction.entered) tally.add(0, 1, this.#now);
    this.#spans[0]?.add(prediction);
    for (const [, displaced] of this.#predictions.set(resource, predictions.concat(prediction)))
      this.#close(displaced, 0);
  }

  /** Returns up to `count` resources with open predictions, each time the next ones. */
  takeTurn(count: number): number[] {
    if (this.#turns.length === 0) this.#turns = [...this.#predictions.keys()];
    return this.#turns.splice(0, count).filter((resource) => this.#predictions.has(resource));
  }

  /** Ends the predictions of a resource, because a client of this PoP has requested it. */
  confirm(resource: number, now: number): void {
    if (!this.#predictions.has(resource)) return;
    this.#age(now);
    this.#end(resource, 1);
  }

  /** Stops watching a resource. The time so far still counts. */
  drop(resource: number): void {
    this.#end(resource, 0);
  }

  /** Returns the requests per second that similar files get here at this age; 0 without a prediction. */
  rate(resource: number): number {
    const prediction = this.#predictions.get(resource)?.at(-1);
    if (!prediction) return 0;
    return (this.#requestsBySpan(prediction)[prediction.span] ?? 0) / lengthOf(prediction.span);
  }

  /** Returns the chance of a request within `withinS`. */
  chance(resource: number, withinS: number): number {
    const prediction = this.#predictions.get(resource)?.at(-1);
    if (!prediction) return 0;
    const requests = this.#requestsBySpan(prediction);
    const age = this.#now - prediction.openedAt;
    let expected = 0;
    for (let { span } = prediction; span < SPANS; span += 1) {
      const rate = (requests[span] ?? 0) / lengthOf(span);
      const seconds = Math.min(age + withinS, startOf(span + 1)) - Math.max(age, startOf(span));
      if (seconds <= 0) break;
      expected += rate * seconds;
    }
    return 1 - Math.exp(-expected);
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    for (const resource of [...this.#predictions.keys()]) this.drop(resource);
    this.#now = now;
    this.#dueAt.fill(0);
  }

  /**
   * Returns the requests that a file expects in each span. Where a class has little evidence, it follows the next wider
   * one. The result is valid until the next call.
   */
  #requestsBySpan({ tallies }: Prediction): Float64Array {
    const requests = this.#requests;
    // Compute the chance in each span first, in place.
    for (const [depth, tally] of tallies.entries()) {
      tally.advance(this.#now);
      for (let span = 0; span < SPANS; span += 1) {
        const [requested, watched] = [tally.requested[span] ?? 0, tally.watched[span] ?? 0];
        const wider = requests[span] ?? 0;
        const assumed = depth > 0 ? wider : tally.reaches(span) ? (requests[span - 1] ?? 0) : 0;
        const weight = tally.weightOfAssumption(span);
        requests[span] = (requested + weight * assumed) / (watched + weight);
      }
    }
    for (let span = 0; span < SPANS; span += 1)
      requests[span] = -Math.log1p(-Math.min(CHANCE_MAX, requests[span] ?? 0));
    return requests;
  }

  /** Moves the predictions that have outgrown their span to the next one. */
  #age(now: number): void {
    if (now <= this.#now) return;
    this.#now = now;
    for (const [span, predictions] of this.#spans.entries()) {
      if (now < (this.#dueAt[span] ?? 0)) continue;
      this.#dueAt[span] = now;
      for (const prediction of predictions) {
        const overS = now - prediction.openedAt - startOf(span + 1);
        if (overS < 0) {
          this.#dueAt[span] = prediction.openedAt + startOf(span + 1);
          break;
        }
        if (span === SPANS - 1) {
          this.drop(prediction.resource);
          continue;
        }
        for (const tally of prediction.entered) {
          tally.add(span, -1, now, overS);
          tally.add(span + 1, 1, now, overS);
        }
        predictions.delete(prediction);
        prediction.span += 1;
        this.#spans[prediction.span]?.add(prediction);
      }
    }
  }

  #end(resource: number, requests: 0 | 1): void {
    this.#close(this.#predictions.get(resource) ?? [], requests);
    this.#predictions.delete(resource);
  }

  #close(predictions: readonly Prediction[], requests: 0 | 1): void {
    for (const prediction of predictions) {
      const { span, entered, openedAt } = prediction;
      const left = (openedAt + startOf(span + 1) - this.#now) / lengthOf(span);
      this.#spans[span]?.delete(prediction);
      for (const tally of entered) {
        tally.add(span, -1, this.#now);
        tally.requested[span] = (tally.requested[span] ?? 0) + requests;
        tally.watched[span] = (tally.watched[span] ?? 0) + requests * left;
      }
    }
  }
}
