import type { PopId } from '../core/ids.ts';

/** Maximum concurrent chunk requests per holder. Several are needed to keep the connection busy. */
const WINDOW_PER_SOURCE = 8;
/** Maximum concurrent chunk requests to all holders together. */
const WINDOW_TOTAL = 16;
/** Failures after which a holder is left out of this transfer. */
const FAILURES_MAX = 3;

/** A chunk to request from a holder. */
export interface ChunkCall {
  readonly source: PopId;
  readonly index: number;
}

/**
 * Reason why a chunk request failed.
 * - `refused`: a temporary failure.
 * - `useless`: the holder is unreachable, has another blob or sent wrong bytes. The transfer stops using it.
 * - `absent`: the holder is still fetching the blob and does not have this chunk.
 */
export type ChunkFailure = 'refused' | 'useless' | 'absent';

interface Source {
  readonly pop: PopId;
  readonly roundTripMs: number;
  /** Chunks that the holder did not have. */
  readonly absent: Set<number>;
  inFlight: number;
  failures: number;
}

/**
 * Schedules the chunk requests for one blob across several holders. Nearer holders get more requests, and failed chunks
 * are retried.
 */
export class Transfer {
  readonly #sources: Source[];
  /** Chunks to request, in order. */
  readonly #waiting: number[];
  readonly #inFlight = new Map<number, PopId>();
  #left: number;
  #arrived = 0;

  /** Requests begin with the chunk `start`, and wrap around at the end of the blob. */
  constructor(
    missing: readonly number[],
    holders: readonly { pop: PopId; roundTripMs: number | undefined }[],
    start = 0,
  ) {
    this.#waiting = [
      ...missing.filter((chunk) => chunk >= start),
      ...missing.filter((chunk) => chunk < start),
    ];
    this.#left = missing.length;
    this.#sources = holders
      .map(({ pop, roundTripMs = 1_000 }) => ({
        pop,
        roundTripMs,
        absent: new Set<number>(),
        inFlight: 0,
        failures: 0,
      }))
      .sort((a, b) => a.roundTripMs - b.roundTripMs || (a.pop < b.pop ? -1 : 1));
  }

  /** Whether a chunk has arrived. */
  get begun(): boolean {
    return this.#arrived > 0;
  }

  get done(): boolean {
    return this.#left === 0;
  }

  /** Whether chunks are missing that no remaining holder can supply. */
  get exhausted(): boolean {
    return this.#left > 0 && this.#inFlight.size === 0 && this.#choose() === undefined;
  }

  /** Requests the remaining chunks in ascending order, for a client that is reading the blob from its start. */
  hurry(): void {
    this.#waiting.sort((a, b) => a - b);
  }

  /** Requests the chunks for which clients wait first, and then those that follow them. A range may begin anywhere. */
  prefer(awaited: readonly number[]): void {
    if (awaited.every((chunk) => this.#inFlight.has(chunk))) return;
    const distance = (chunk: number) =>
      Math.min(...awaited.map((from) => (chunk >= from ? chunk - from : Number.MAX_SAFE_INTEGER)));
    this.#waiting.sort((a, b) => distance(a) - distance(b) || a - b);
  }

  /** The next call to make, if the windows allow one now. */
  next(): ChunkCall | undefined {
    if (this.#inFlight.size >= WINDOW_TOTAL) return undefined;
    const choice = this.#choose();
    if (!choice) return undefined;
    const { source, index } = choice;
    this.#waiting.splice(this.#waiting.indexOf(index), 1);
    source.inFlight += 1;
    this.#inFlight.set(index, source.pop);
    return { source: source.pop, index };
  }

  /** Records that a chunk has arrived and was verified. */
  arrived(index: number): void {
    if (!this.#release(index)) return;
    this.#left -= 1;
    this.#arrived += 1;
  }

  /** Records a failed request, and queues the chunk again. */
  failed(index: number, reason: ChunkFailure): void {
    const source = this.#release(index);
    if (!source) return;
    if (reason === 'absent') source.absent.add(index);
    else source.failures += reason === 'useless' ? FAILURES_MAX : 1;
    this.#waiting.unshift(index);
  }

  /** The least loaded holder that may have a waiting chunk. One that is twice as far gets half as many chunks. */
  #choose(): { readonly source: Source; readonly index: number } | undefined {
    const sources = this.#sources
      .filter(({ failures, inFlight }) => failures < FAILURES_MAX && inFlight < WINDOW_PER_SOURCE)
      .sort((a, b) => (a.inFlight + 1) * (a.roundTripMs + 1) - (b.inFlight + 1) * (b.roundTripMs + 1));
    for (const source of sources) {
      const index = this.#waiting.find((chunk) => !source.absent.has(chunk));
      if (index !== undefined) return { source, index };
    }
    return undefined;
  }

  #release(index: number): Source | undefined {
    const pop = this.#inFlight.get(index);
    if (pop === undefined) return undefined;
    this.#inFlight.delete(index);
    const source = this.#sources.find((s) => s.pop === pop);
    if (source) source.inFlight -= 1;
    return source;
  }
}
