import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { fileKeyOf } from '../../../protocol/core/slices.ts';
import { RECEIVERS_MAX } from '../../../protocol/replication/messages.ts';

const CONTENTS_MAX = 1_024;
/** How long a PoP counts as fetching after its last offer, ms. A PoP that is still fetching renews its token sooner. */
const FETCHING_MS = 60_000;
/** Maximum time that a PoP waits for the one before it in a chain, ms. After that, it takes its place. */
const OVERTAKING_MS = 500;

type Content = Pick<Replica, 'key' | 'key16' | 'content'>;

/** Tracks the PoPs that are fetching each replica from this PoP, so that they can also fetch from each other. */
export class Receivers {
  readonly #contents = new BoundedMap<string, Map<PopId, number>>(CONTENTS_MAX);
  /** For each PoP and file, the PoP that was added before it the last time. */
  readonly #predecessors = new BoundedMap<string, PopId | undefined>(CONTENTS_MAX);
  readonly #waiting = new Set<() => void>();
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Waits until a PoP can be added for a slice behind the same PoP as for the last one. If the order of a chain changed
   * from slice to slice, some links would carry two slices while others are idle.
   */
  async turn(slice: Content, pop: PopId): Promise<void> {
    const predecessor = this.#predecessors.get(pop + fileKeyOf(slice.key));
    const isNext = () => !predecessor || this.has(slice, predecessor);
    if (isNext()) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    const check = () => isNext() && resolve();
    const cancel = this.#clock.after(OVERTAKING_MS, resolve);
    this.#waiting.add(check);
    await promise;
    this.#waiting.delete(check);
    cancel();
  }

  has({ key16, content }: Content, pop: PopId): boolean {
    return this.#contents.get(key16 + content)?.has(pop) === true;
  }

  /** Adds a PoP and returns the last ones that were added before. */
  add({ key, key16, content }: Content, pop: PopId): readonly PopId[] {
    const now = this.#clock.monotonic();
    const receivers = this.#contents.get(key16 + content) ?? new Map<PopId, number>();
    receivers.delete(pop);
    for (const [other, at] of receivers) if (now - at > FETCHING_MS) receivers.delete(other);
    const others = [...receivers.keys()].slice(-RECEIVERS_MAX);
    receivers.set(pop, now);
    this.#contents.set(key16 + content, receivers);
    this.#predecessors.set(pop + fileKeyOf(key), others.at(-1));
    for (const check of this.#waiting) check();
    return others;
  }
}
