import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { RECEIVERS_MAX } from '../../../protocol/replication/messages.ts';

const CONTENTS_MAX = 1_024;
/** How long a PoP counts as fetching after its last offer, ms. A PoP that is still fetching renews its token sooner. */
const FETCHING_MS = 60_000;

type Content = Pick<Replica, 'key16' | 'content'>;

/** Tracks the PoPs that are fetching each replica from this PoP, so that they can also fetch from each other. */
export class Receivers {
  readonly #contents = new BoundedMap<string, Map<PopId, number>>(CONTENTS_MAX);
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  has({ key16, content }: Content, pop: PopId): boolean {
    return this.#contents.get(key16 + content)?.has(pop) === true;
  }

  /** Adds a PoP and returns the last ones that were added before. */
  add({ key16, content }: Content, pop: PopId): readonly PopId[] {
    const now = this.#clock.monotonic();
    const receivers = this.#contents.get(key16 + content) ?? new Map<PopId, number>();
    receivers.delete(pop);
    for (const [other, at] of receivers) if (now - at > FETCHING_MS) receivers.delete(other);
    const others = [...receivers.keys()].slice(-RECEIVERS_MAX);
    receivers.set(pop, now);
    this.#contents.set(key16 + content, receivers);
    return others;
  }
}
