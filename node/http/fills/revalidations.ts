import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import type { Fields } from '../semantics/fields.ts';
import { isRemoved } from '../semantics/removals.ts';
import { hasValidator, revalidationFields } from '../semantics/validators.ts';
import { type UrlRecords, VARIANTS_MAX } from './url-records.ts';

/** Time for which 304 responses without a validator keep a stored response alive, demand ms. */
const UNPROVEN_MS = 3_600_000;

/**
 * Chooses the conditions of revalidations. A 304 without a validator may only mean that the file is not newer, which
 * is also true after a rollback. So a run of them is interrupted by a request without the date.
 */
export class Revalidations {
  readonly #records: UrlRecords;

  constructor(records: UrlRecords) {
    this.#records = records;
  }

  /** `now` is demand ms. */
  conditionsFor(stored: StoredResponse, now: number): Fields {
    const fields = revalidationFields(stored.headers);
    const { key16, content } = stored.replica;
    const isDue = now - (this.#records.get(key16).unprovenSince?.get(content) ?? now) >= UNPROVEN_MS;
    return isDue ? fields.filter(([name]) => name !== 'if-modified-since') : fields;
  }

  observe(stored: StoredResponse, { response: { status, headers }, receivedAt }: Fetched): void {
    if (status >= 400) return;
    const { key16, content } = stored.replica;
    const record = this.#records.edit(key16);
    if (status !== 304 || hasValidator(headers)) return void record.unprovenSince?.delete(content);
    record.unprovenSince ??= new BoundedMap(VARIANTS_MAX);
    if (!record.unprovenSince.has(content)) record.unprovenSince.set(content, receivedAt);
  }
}

/**
 * Whether a 304 could confirm a response. After a rollback, it would leave a file marked as removed. And another origin may
 * have an older date, or the same ETag, for other content.
 */
export const isRevalidable = ({ deps: { index } }: EdgeContext, stored: StoredResponse): boolean =>
  stored.validity(index) !== 'unconfirmed' && !isRemoved(stored.headers) && !index.isSetAside(stored.replica);
