import type { FailedDownload, IndexFailures } from '../../../actors/services/indexes/failures.ts';
import type { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { IndexVersion } from '../../../protocol/demand/watch.ts';

/** Time for which the same version is first believed to fail again, and the longest of all waits, real ms. */
const BELIEVED_MS = 3_600_000;
const WAIT_MAX_MS = 86_400_000;

/** What tells one version of an index from the next. */
export type Validators = Pick<IndexVersion, 'etag' | 'lastModified' | 'revision'>;

export interface Unreadable {
  readonly error: PresageError;
  /** Whether the origin must not be asked at all yet. */
  readonly isResting: boolean;
  /** The version that would fail again. */
  readonly version: Validators | undefined;
}

/**
 * Remembers the indexes that were downloaded in vain, such as a list beyond the limits. The same version is not
 * downloaded again, and new ones ever more seldom. Nothing is final, because a transfer may only have been cut.
 */
export class UnreadableIndexes {
  readonly #clock: Clock;
  readonly #failures: IndexFailures<FailedDownload>;

  constructor(clock: Clock, failures: IndexFailures<FailedDownload>) {
    this.#failures = failures;
    this.#clock = clock;
  }

  get(index: string, intervalMs: number): Unreadable | undefined {
    const failure = this.#failures.get(index);
    if (!failure) return undefined;
    const { error, version, count, at } = failure;
    const factor = 2 ** (count - 1);
    // A clock that is set back must not lengthen the wait without bounds.
    const isWithin = (ms: number) => Math.abs(this.#clock.now() - at) < Math.min(ms, WAIT_MAX_MS);
    return {
      error,
      isResting: isWithin((factor - 1) * intervalMs),
      version: error.code === 'INPUT_MALFORMED' && isWithin(factor * BELIEVED_MS) ? version : undefined,
    };
  }

  add(index: string, error: PresageError, version: Validators): void {
    const count = (this.#failures.get(index)?.count ?? 0) + 1;
    this.#failures.set(index, { error, version, count, at: this.#clock.now() });
  }

  delete(index: string): void {
    this.#failures.delete(index);
  }
}
