import type { Key16, PopId, ResourceKey } from '../../../protocol/core/ids.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import { NAME_PROTOCOL, NAMES_MAX } from '../../../protocol/replication/messages.ts';

const DEADLINE_MS = 2_000;

interface Line {
  readonly waiting: { readonly key16: Key16; readonly resolve: (key: ResourceKey | undefined) => void }[];
  calls: number;
}

/** Asks peers for names. Questions that must wait share the next call: one by one, those to a distant peer would time out. */
export class NameCalls {
  readonly #streams: Pick<Streams, 'call'>;
  readonly #lines = new Map<PopId, Line>();
  /** The number of the last call in which each PoP knew no name; -1 if it knew one. */
  readonly #failedIn = new Map<PopId, number>();
  #calls = 0;

  constructor(streams: Pick<Streams, 'call'>) {
    this.#streams = streams;
  }

  /** Returns `pops`, those first that knew a name in their last reply, and then those asked longest ago. */
  byPromise(pops: readonly PopId[]): PopId[] {
    return pops.toSorted((a, b) => (this.#failedIn.get(a) ?? 0) - (this.#failedIn.get(b) ?? 0));
  }

  /** Returns the key that a peer states, unchecked. Never rejects. */
  ask(pop: PopId, key16: Key16): Promise<ResourceKey | undefined> {
    const line = this.#lines.getOrInsertComputed(pop, () => ({ waiting: [], calls: 0 }));
    return new Promise((resolve) => {
      line.waiting.push({ key16, resolve });
      if (line.calls < NAME_PROTOCOL.concurrency) void this.#call(pop, line);
    });
  }

  async #call(pop: PopId, line: Line): Promise<void> {
    line.calls += 1;
    while (line.waiting.length > 0) {
      const batch = line.waiting.splice(0, NAMES_MAX);
      const keys = batch.map(({ key16 }) => key16);
      const reply = await this.#streams
        .call(pop, NAME_PROTOCOL, keys, { deadlineMs: DEADLINE_MS })
        .catch(() => undefined);
      const names = new Map(reply);
      this.#calls += 1;
      this.#failedIn.set(pop, names.size > 0 ? -1 : this.#calls);
      // After a failed call, end the queued questions too, so that they do not wait for a failing peer.
      if (!reply) batch.push(...line.waiting.splice(0));
      for (const { key16, resolve } of batch) resolve(names.get(key16));
    }
    line.calls -= 1;
    if (line.calls === 0) this.#lines.delete(pop);
  }
}
