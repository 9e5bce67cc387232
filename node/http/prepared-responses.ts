import { LRUCache } from 'lru-cache';
import type { StoredResponse } from './cache/stored-response.ts';
import { headText } from './connections/fast-response.ts';

/** Maximum total size of prepared responses with a body, bytes, in addition to the memory cache of the store. */
const BYTES_MAX = 16 * 1024 * 1024;
/** Maximum body size of a prepared response, bytes. */
const BODY_MAX = 64 * 1024;
/** Maximum total size of prepared 304 responses, bytes. Each takes a few hundred. */
const SHORT_BYTES_MAX = 1024 * 1024;

interface PreparedResponse {
  /** Value of Age in the head, seconds. */
  readonly age: number;
  /** The serialized response. Set on the second request with the same age. */
  readonly bytes: Buffer | undefined;
}

/**
 * Serialized responses for the most requested resources, so that a hit takes a single write. Each is valid for one
 * second, until its Age changes.
 */
export class PreparedResponses {
  readonly #pop: string;
  readonly #whole = bounded(BYTES_MAX);
  readonly #short = bounded(SHORT_BYTES_MAX);

  constructor(pop: string) {
    this.#pop = pop;
  }

  /** Returns the serialized response, or a 304 without `body`. Returns `undefined` if it is not worth preparing. */
  of(
    stored: StoredResponse,
    now: number,
    persistence: string,
    body: Uint8Array | undefined,
  ): Buffer | undefined {
    if (!body)
      return prepared(this.#short, stored, now, () =>
        dated(headText(304, stored.freshShortHead(now, this.#pop), persistence), stored),
      );
    if (body.length > BODY_MAX) return undefined;
    return prepared(this.#whole, stored, now, () => {
      const head = headText(stored.replica.status, stored.freshHead(now, this.#pop), persistence);
      return Buffer.concat([dated(head, stored), body]);
    });
  }
}

type Cache = LRUCache<StoredResponse, PreparedResponse>;

const bounded = (maxSize: number): Cache =>
  new LRUCache({ maxSize, sizeCalculation: ({ bytes }) => 64 + (bytes?.length ?? 0) });

/** Returns the bytes for the current age. They are built on the second request, so cold resources cost no copy. */
function prepared(cache: Cache, stored: StoredResponse, now: number, make: () => Buffer): Buffer | undefined {
  const age = Math.floor(stored.ageMs(now) / 1000);
  const known = cache.get(stored);
  if (known?.age === age && known.bytes) return known.bytes;
  const bytes = known?.age === age ? make() : undefined;
  cache.set(stored, { age, bytes });
  return bytes;
}

/** Terminates a head, and adds Date if the stored response has none. */
function dated(head: string, stored: StoredResponse): Buffer {
  const has = stored.headers.some(([name]) => name === 'date');
  return Buffer.from(`${head}${has ? '' : `Date: ${new Date().toUTCString()}\r\n`}\r\n`, 'latin1');
}
