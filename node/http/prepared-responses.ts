import { LRUCache } from 'lru-cache';
import type { StoredResponse } from './cache/stored-response.ts';
import { headText } from './connections/fast-response.ts';

/** Bytes of ready-made responses, besides the memory tier that their bodies stand in. */
const BYTES_MAX = 16 * 1024 * 1024;
/** The body of a larger one is not copied behind its head. */
const BODY_MAX = 64 * 1024;
/** Bytes of ready-made 304s, some hundreds each. */
const SHORT_BYTES_MAX = 1024 * 1024;

/** Good for the second whose Age its head states. */
interface PreparedResponse {
  /** Seconds. */
  readonly age: number;
  /** As it goes out; there once the response is asked for twice within a second. */
  readonly bytes: Buffer | undefined;
}

/**
 * Responses of the hottest resources as they go out, head and body in one piece: one write, and nothing to put
 * together. Each is good for the second whose Age it states.
 */
export class PreparedResponses {
  readonly #pop: string;
  readonly #whole = bounded(BYTES_MAX);
  readonly #short = bounded(SHORT_BYTES_MAX);

  constructor(pop: string) {
    this.#pop = pop;
  }

  /** Head and body, or without a body a 304. */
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

/** The bytes for this second; made when they are asked for the second time. */
function prepared(cache: Cache, stored: StoredResponse, now: number, make: () => Buffer): Buffer | undefined {
  const age = Math.floor(stored.ageMs(now) / 1000);
  const known = cache.get(stored);
  if (known?.age === age && known.bytes) return known.bytes;
  const bytes = known?.age === age ? make() : undefined;
  cache.set(stored, { age, bytes });
  return bytes;
}

/** The head with its end, and a date if the stored response has none. */
function dated(head: string, stored: StoredResponse): Buffer {
  const has = stored.headers.some(([name]) => name === 'date');
  return Buffer.from(`${head}${has ? '' : `Date: ${new Date().toUTCString()}\r\n`}\r\n`, 'latin1');
}
