import * as v from 'valibot';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { codeOf, isErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { Table, TableWrite } from '../../../protocol/core/ports/database.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';

const FAILURES_MAX = 8_192;

const error = v.pipe(
  v.object({ code: v.string(), message: v.string(), data: v.record(v.string(), v.unknown()) }),
  v.transform(
    ({ code, message, data }) => new PresageError(isErrorCode(code) ? code : 'INTERNAL', message, data),
  ),
);
/** `at` is real Unix ms, and `count` the number of such failures in a row. */
const failure = { error, at: v.number(), count: v.number() };

/** A version of an index that was downloaded in vain. */
export const FAILED_DOWNLOAD = v.object({
  ...failure,
  version: v.object({ etag: v.string(), lastModified: v.string(), revision: v.string() }),
});
export type FailedDownload = v.InferOutput<typeof FAILED_DOWNLOAD>;

/** The last check of a watched index. `count` has only the failures of the origin. */
export const FAILED_CHECK = v.object({
  ...failure,
  /** Time for which this index is not checked on the schedule, and that of Retry-After, ms. */
  backoffMs: v.number(),
  pauseMs: v.number(),
  /** Hash of the settings under which it failed. */
  settings: v.string(),
});
export type FailedCheck = v.InferOutput<typeof FAILED_CHECK>;

export function packFailure<F extends { readonly error: PresageError }>(unpacked: F) {
  const { code, message, data } = unpacked.error;
  return { ...unpacked, error: { code, message, data } };
}

/** The latest failures, in memory and on disk. A PoP that keeps restarting must not ask its origins more often. */
export class IndexFailures<F> {
  readonly #known = new BoundedMap<string, F>(FAILURES_MAX);
  readonly #table: Table<F>;
  readonly #metrics: Metrics;
  #written: Promise<unknown> = Promise.resolve();

  private constructor(table: Table<F>, metrics: Metrics) {
    this.#table = table;
    this.#metrics = metrics;
  }

  static async open<F>(table: Table<F>, metrics: Metrics): Promise<IndexFailures<F>> {
    const failures = new IndexFailures(table, metrics);
    for await (const [name, one] of table.entries()) failures.#write(failures.#remember(name, one));
    return failures;
  }

  /** Resolves when all changes so far are on disk, or have failed. */
  get written(): Promise<unknown> {
    return this.#written;
  }

  get(name: string): F | undefined {
    return this.#known.get(name);
  }

  set(name: string, value: F): void {
    this.#write([...this.#remember(name, value), { type: 'put', key: name, value }]);
  }

  delete(name: string): void {
    if (this.#known.delete(name)) this.#write([{ type: 'del', key: name }]);
  }

  /** Returns the deletions of the failures that are evicted. */
  #remember(name: string, value: F): TableWrite<F>[] {
    return this.#known.set(name, value).map(([key]) => ({ type: 'del', key }));
  }

  /** A write that fails is only counted. */
  #write(writes: readonly TableWrite<F>[]): void {
    if (writes.length === 0) return;
    this.#written = this.#written
      .then(() => this.#table.batch(writes))
      .catch((thrown: unknown) => this.#metrics.count('errors_total', { code: codeOf(thrown) }));
  }
}
