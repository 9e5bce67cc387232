import { BoundedMap } from '../../protocol/bounded-map.ts';
import type { PopId } from '../../protocol/ids.ts';
import type { Replica } from '../../protocol/replica.ts';
import { RECEIVERS_MAX } from '../../protocol/replication/messages.ts';

const CONTENTS_MAX = 1_024;
/** How long a PoP counts as fetching after its last offer, ms. A PoP that is still fetching renews its token sooner. */
const FETCHING_MS = 60_000;

/** Tracks the PoPs that are fetching each replica from this PoP, so that they can also fetch from each other. */
export class Receivers {
  readonly #contents = new BoundedMap<string, Map<PopId, number>>(CONTENTS_MAX);

  /** Adds a PoP and returns the last ones that were added before. `now` is monotonic, ms. */
  add({ key16, content }: Pick<Replica, 'key16' | 'content'>, pop: PopId, now: number): readonly PopId[] {
    const receivers = this.#contents.get(key16 + content) ?? new Map<PopId, number>();
    receivers.delete(pop);
    for (const [other, at] of receivers) if (now - at > FETCHING_MS) receivers.delete(other);
    const others = [...receivers.keys()].slice(-RECEIVERS_MAX);
    receivers.set(pop, now);
    this.#contents.set(key16 + content, receivers);
    return others;
  }
}
