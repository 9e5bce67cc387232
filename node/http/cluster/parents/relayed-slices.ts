import { createHash } from 'node:crypto';
import { coded, PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId, ResourceKey } from '../../../../protocol/core/ids.ts';
import type { World } from '../../../../protocol/core/ports/world.ts';
import {
  indexAt,
  rangeOfSlice,
  type SlicedFile,
  sliceKey,
  sliceOf,
} from '../../../../protocol/core/slices.ts';
import type { Listed, RelayRequest, SliceRecord } from '../../../../protocol/replication/parent-messages.ts';
import { ABANDONED } from '../../admission/quotas.ts';
import { forwardOnly } from '../../origins/body-reader.ts';
import type { ParentResponse } from './parent-response.ts';

// The child's side of `protocol/replication/relay-list.ts`. In place of a slice, the parent sends its *record*: its place
// and its SHA-256. The child takes the bytes from its relay, and passes none on unless the whole slice has that hash. So a relay
// can only delay a response, and is not among its sources.
//
// A child that loses its relay tells the parent, and reads from the parent until that names another.

/** Interval at which a child that waits for its relay reports to the parent, real ms. */
const REPORT_MS = 500;

export interface RelayedSlicesDeps extends Pick<World, 'clock' | 'metrics' | 'log'> {
  readonly parent: PopId;
  readonly key: ResourceKey;
  /** Throws if that PoP cannot be asked. */
  ask(relay: PopId, request: Omit<RelayRequest, 'isBackground'>): ParentResponse;
  /** Reports the bytes of the awaited slice that have come, and a relay that has failed. */
  report(bytes: number, left?: PopId): void;
  waited(ms: number): void;
  garbled(relay: PopId): void;
}

/** One response of a relay. */
interface Stream {
  readonly pop: PopId;
  /** The offset in the file at which the last slice has ended. */
  at: number;
  /** The record that was there when it was requested. */
  readonly cause: SliceRecord | undefined;
  read(start: number, end: number): AsyncIterable<Buffer>;
  close(): void;
}

/** Gets the slices of which one response of a parent has only the records. */
export class RelayedSlices {
  /** The parent's list, if the response is in one. */
  list: number | undefined;
  readonly #deps: RelayedSlicesDeps;
  #wanted: { readonly file: SlicedFile; readonly end: number; readonly list: number } | undefined;
  #relay: PopId;
  #stream: Stream | undefined;
  #isClosed = false;

  constructor(deps: RelayedSlicesDeps) {
    this.#deps = deps;
    this.#relay = deps.parent;
  }

  /** Throws `WIRE_SCHEMA`. */
  listed({ list, slices, relay = this.#deps.parent }: Listed): void {
    const isFirst = this.list === undefined;
    this.list ??= list;
    if (!slices || this.#isClosed) return;
    const slice = sliceOf(slices.key);
    if (slice?.file.key !== this.#deps.key)
      throw new PresageError('WIRE_SCHEMA', 'the parent names another file');
    this.#wanted ??= { file: slice.file, end: slices.end, list: this.list };
    this.#relay = relay;
    if (relay !== this.#stream?.pop) this.#closeStream();
    // Ask now, so that the relay's connection is ready when the start has come from the parent.
    if (isFirst) this.#stream = this.#open(rangeOfSlice(slice).start, undefined);
  }

  /** Returns the bytes of a slice. Throws if the parent itself cannot send them. */
  async take(record: SliceRecord): Promise<Buffer[]> {
    const { parent, metrics, log, report, garbled } = this.#deps;
    for (;;) {
      if (this.#isClosed) throw ABANDONED;
      if (this.#stream?.at !== record.start) this.#closeStream();
      this.#stream ??= this.#open(record.start, record);
      const stream = this.#stream;
      try {
        return await this.#read(stream, record);
      } catch (error) {
        if (stream !== this.#stream) continue;
        this.#closeStream();
        const { code, data } = coded(error);
        // The relay may have been asked before the slice was on its way.
        if (data.code === 'CONTENT_MISSING' && stream.cause !== record) continue;
        metrics.count('relay_failures_total', { code: String(data.code ?? code) });
        if (code === 'CONTENT_MISMATCH') {
          log.warn('a relay sent a damaged slice', { relay: stream.pop, start: record.start });
          garbled(stream.pop);
        }
        if (stream.pop === parent)
          throw new PresageError('CONTENT_MISSING', 'the parent lacks a slice', {}, error);
        this.#relay = parent;
        report(0, stream.pop);
      }
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#closeStream();
  }

  #closeStream(): void {
    this.#stream?.close();
    this.#stream = undefined;
  }

  async #read(stream: Stream, { start, end, hash }: SliceRecord): Promise<Buffer[]> {
    const { clock, metrics, report, waited } = this.#deps;
    const [state, pieces] = [createHash('sha256'), [] as Buffer[]];
    let [bytes, since] = [0, clock.monotonic()];
    const tick = (): void => {
      waited(clock.monotonic() - since);
      report(bytes);
      [since, cancel] = [clock.monotonic(), clock.after(REPORT_MS, tick)];
    };
    let cancel = clock.after(REPORT_MS, tick);
    try {
      for await (const piece of stream.read(start, end)) {
        bytes += piece.length;
        pieces.push(piece);
        state.update(piece);
      }
    } finally {
      cancel();
      waited(clock.monotonic() - since);
    }
    if (bytes !== end - start || state.digest('hex') !== hash) throw new PresageError('CONTENT_MISMATCH');
    stream.at = end;
    if (stream.pop !== this.#deps.parent) metrics.count('relayed_bytes_total', {}, bytes);
    return pieces;
  }

  #open(start: number, cause: SliceRecord | undefined): Stream {
    if (!this.#wanted) throw new PresageError('WIRE_SCHEMA', 'the parent has named no slices');
    const { file, end, list } = this.#wanted;
    const pop = this.#relay;
    let response: ParentResponse | undefined;
    const asked = (async (): Promise<ParentResponse> => {
      response = this.#deps.ask(pop, { key: sliceKey({ file, index: indexAt(start) }), end, list });
      await response.head();
      return response;
    })();
    asked.catch(() => undefined);
    async function* pieces(): AsyncGenerator<Buffer> {
      yield* (await asked).pieces(() => undefined);
    }
    const read = forwardOnly(pieces(), undefined);
    return {
      pop,
      at: start,
      cause,
      read: (from, to) => read(from - start, to - start, false),
      close: () => response?.fail(ABANDONED),
    };
  }
}
