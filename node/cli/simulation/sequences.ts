import {
  type Likely,
  type Question,
  type Step,
  Trails,
} from '../../../protocol/placement/sequences/sequences.ts';
import type { Worth } from '../../../protocol/placement/utility.ts';
import { SITE } from './forecasts.ts';
import type { Replay } from './replay.ts';

/** Time for which the daemon collects requests before it looks at them, s. */
const BATCH_S = 0.1;

/** Does for the replayed PoPs what the tracker does in the daemon. Each has its own trails, and questions take time. */
export class ReplayedTrails {
  readonly #replay: Replay;
  readonly #pops: readonly Worth[];
  /** A PoP that is replaced gets a new `Worth`, and so loses its trails. */
  readonly #trails = new WeakMap<Worth, Trails<number, number>>();
  readonly #batches: readonly Step<number>[][];

  constructor(replay: Replay, pops: readonly Worth[]) {
    this.#replay = replay;
    this.#pops = pops;
    this.#batches = pops.map(() => []);
  }

  /** Takes a request before its PoP has counted it. */
  requested(pop: number, client: number, file: number): void {
    const replay = this.#replay;
    const batch = this.#batches[pop]!;
    const isCold = !replay.has(pop, file) || this.#pops[pop]?.copies.get(file) !== undefined;
    if (batch.push({ site: SITE, client, file, isCold }) > 1) return;
    replay.schedule(replay.now + BATCH_S, () => {
      const { likely, questions } = this.#trailsAt(pop).requested(batch.splice(0), replay.now);
      this.#copy(pop, likely);
      for (const question of questions) this.#ask(pop, question);
    });
  }

  #ask(pop: number, question: Question<number, number>): void {
    const replay = this.#replay;
    const stretch = this.#trailsAt(question.peer).stretchAfter(SITE, question.recent);
    replay.schedule(replay.now + this.#roundTripMs(pop, question.peer) / 1000, () =>
      this.#copy(pop, this.#trailsAt(pop).answered(question, stretch, replay.now)),
    );
  }

  #copy(pop: number, likely: readonly Likely<number, number>[]): void {
    const worth = this.#pops[pop]!;
    for (const { file, chance, source = pop } of likely) {
      // Reporters are numbered from 1.
      const order =
        this.#replay.sources.isOffered(pop, file, this.#replay.now) &&
        worth.onTrail(file, source + 1, chance);
      if (!order) continue;
      this.#replay.copy(pop, file);
      worth.copied(order, this.#replay.now);
    }
  }

  #trailsAt(pop: number): Trails<number, number> {
    const worth = this.#pops[pop]!;
    const known = this.#trails.get(worth);
    if (known) return known;
    const peers = [...this.#pops.keys()]
      .filter((peer) => peer !== pop)
      .sort((a, b) => this.#roundTripMs(pop, a) - this.#roundTripMs(pop, b));
    const trails = new Trails<number, number>({
      has: (file) => this.#replay.has(pop, file),
      holders: (file) => peers.filter((peer) => this.#replay.has(peer, file)),
    });
    this.#trails.set(worth, trails);
    return trails;
  }

  #roundTripMs(from: number, to: number): number {
    return this.#replay.options.distances[from]?.[to] ?? 0;
  }
}
