import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import type { Fields } from '../semantics/fields.ts';
import { hasValidator, revalidationFields } from '../semantics/validators.ts';

/** Time for which 304 responses without a validator keep a stored response alive, demand ms. */
const UNPROVEN_MS = 3_600_000;
const UNPROVEN_MAX = 16_384;

const idOf = ({ replica }: StoredResponse): string => `${replica.key16} ${replica.content}`;

/**
 * Chooses the conditions of revalidations. A 304 without a validator may only mean that the file is not newer, which
 * is also true after a rollback. So a run of them is interrupted by a request without the date.
 */
export class Revalidations {
  /** The start of each run, demand ms. */
  readonly #unprovenSince = new BoundedMap<string, number>(UNPROVEN_MAX);

  /** `now` is demand ms. */
  conditionsFor(stored: StoredResponse, now: number): Fields {
    const fields = revalidationFields(stored.headers);
    const isDue = now - (this.#unprovenSince.get(idOf(stored)) ?? now) >= UNPROVEN_MS;
    return isDue ? fields.filter(([name]) => name !== 'if-modified-since') : fields;
  }

  observe(stored: StoredResponse, { response: { status, headers }, receivedAt }: Fetched): void {
    if (status >= 400) return;
    const id = idOf(stored);
    const isProven = status !== 304 || hasValidator(headers);
    if (isProven) this.#unprovenSince.delete(id);
    else if (!this.#unprovenSince.has(id)) this.#unprovenSince.set(id, receivedAt);
  }
}
