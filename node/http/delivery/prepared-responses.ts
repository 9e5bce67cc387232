import type { StoredResponse } from '../cache/stored-response.ts';
import { PreparedResponse } from '../messages/prepared-response.ts';

/** Maximum total size of prepared responses, bytes, in addition to the memory cache of the store. */
const BYTES_MAX = 16 * 1024 * 1024;

interface Entry {
  /** Value of Age in the head, seconds. */
  readonly age: number;
  /** Set on the second request with the same age, so that cold resources do not evict others. */
  readonly response: PreparedResponse | undefined;
}

/**
 * Serialized responses for the most requested resources, so that a hit takes a single write. Each is valid for one
 * second, until its Age changes.
 */
export class PreparedResponses {
  readonly #pop: string;
  #whole = new WeakMap<StoredResponse, Entry>();
  #short = new WeakMap<StoredResponse, Entry>();
  /** Size of the responses that were added to these maps, bytes. */
  #bytes = 0;

  constructor(pop: string) {
    this.#pop = pop;
  }

  /** Returns the response, or a 304 without `body`. Throws if a stored header is invalid. */
  of(stored: StoredResponse, now: number, body: Uint8Array | undefined): PreparedResponse {
    const cache = body ? this.#whole : this.#short;
    const age = Math.floor(stored.ageMs(now) / 1000);
    const known = cache.get(stored);
    if (known?.age === age && known.response) return known.response;
    const head = body ? stored.freshHead(now, this.#pop) : stored.freshShortHead(now, this.#pop);
    const isDated = stored.headers.some(([name]) => name === 'date');
    const fields = isDated ? head : [...head, 'date', new Date().toUTCString()];
    const response = new PreparedResponse(body ? stored.replica.status : 304, fields, body);
    const isRepeated = known?.age === age;
    cache.set(stored, { age, response: isRepeated ? response : undefined });
    if (isRepeated) this.#count(response.size);
    return response;
  }

  /** Clears both maps at the limit. Entries expire so soon that tracking their use would cost more. */
  #count(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes <= BYTES_MAX) return;
    this.#whole = new WeakMap();
    this.#short = new WeakMap();
    this.#bytes = 0;
  }
}
