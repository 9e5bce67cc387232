import {
  type Likely,
  RequestSequences,
  type SequenceQuery,
  type SequenceStep,
} from '../../../protocol/placement/sequences/sequences.ts';
import type { Utility } from '../../../protocol/placement/utility.ts';
import { SITE } from './forecasts.ts';
import type { Replay } from './replay.ts';
import { isSlice } from './slices.ts';

/** Time for which the daemon collects requests before it looks at them, s. */
const BATCH_S = 0.1;

/** Simulates the daemon's sequence predictor. Each PoP has its own request sequences, and queries to peers take time. */
export class ReplayedSequences {
  readonly #replay: Replay;
  readonly #pops: readonly Utility[];
  /** A PoP that is replaced gets a new `Utility`, and so loses its request sequences. */
  readonly #sequences = new WeakMap<Utility, RequestSequences<number, number>>();
  readonly #batches: readonly SequenceStep<number>[][];

  constructor(replay: Replay, pops: readonly Utility[]) {
    this.#replay = replay;
    this.#pops = pops;
    this.#batches = pops.map(() => []);
  }

  /** Takes a request before its PoP has counted it. */
  requested(pop: number, client: number, file: number): void {
    const replay = this.#replay;
    const batch = this.#batches[pop]!;
    const isLacking = !replay.has(pop, file) || this.#pops[pop]?.copies.get(file) !== undefined;
    const isCold = isLacking && !isSlice(replay.trace, file);
    if (batch.push({ site: SITE, client, file, isCold }) > 1) return;
    replay.schedule(replay.now + BATCH_S, () => {
      const { likely, questions } = this.#sequencesAt(pop).requested(batch.splice(0), replay.now);
      this.#copy(pop, likely);
      for (const question of questions) this.#ask(pop, question);
    });
  }

  #ask(pop: number, question: SequenceQuery<number, number>): void {
    const replay = this.#replay;
    const stretch = this.#sequencesAt(question.peer).stretchAfter(SITE, question.recent);
    replay.schedule(replay.now + this.#roundTripMs(pop, question.peer) / 1000, () =>
      this.#copy(pop, this.#sequencesAt(pop).answered(question, stretch, replay.now)),
    );
  }

  #copy(pop: number, likely: readonly Likely<number, number>[]): void {
    const utility = this.#pops[pop]!;
    for (const { file, chance, source = pop } of likely) {
      // Reporters are numbered from 1.
      if (this.#replay.sources.isOffered(pop, file, this.#replay.now))
        this.#replay.carryOut(pop, utility, utility.inSequence(file, source + 1, chance));
    }
  }

  #sequencesAt(pop: number): RequestSequences<number, number> {
    return this.#sequences.getOrInsertComputed(this.#pops[pop]!, () => {
      const peers = [...this.#pops.keys()]
        .filter((peer) => peer !== pop)
        .sort((a, b) => this.#roundTripMs(pop, a) - this.#roundTripMs(pop, b));
      return new RequestSequences<number, number>({
        has: (file) => this.#replay.has(pop, file),
        holders: (file) => peers.filter((peer) => this.#replay.has(peer, file)),
      });
    });
  }

  #roundTripMs(from: number, to: number): number {
    return this.#replay.options.distances[from]?.[to] ?? 0;
  }
}
