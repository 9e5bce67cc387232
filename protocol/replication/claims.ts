import * as v from 'valibot';
import { BoundedMap } from '../core/bounded-map.ts';
import { idBytes, type Key16, type PopId } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { key16, popId, rows, uint } from '../core/wire/schemas.ts';

/** Maximum number of PoPs that fetch a file for the cluster. A site with `verify = "two"` needs two. */
const FETCHERS_MAX = 2;
/** How long a claim lasts unless its PoP repeats it, real ms. The catalogue names the holders much sooner. */
export const CLAIM_MS = 30_000;
const CLAIMS_MAX = 32_768;

/** The offer of a PoP to request a file from the origin. It names no URL, and carries nothing of a client's request. */
export interface Claim {
  readonly key16: Key16;
  /** Number of fetchers that the site needs. */
  readonly needed: number;
  /** Fetchers that the PoP has asked in vain, or cannot reach. */
  readonly failed: readonly PopId[];
}

/** Asks the home PoP of a file who fetches it. If the reply names the caller, the caller does. */
export const CLAIM_PROTOCOL = streamProtocol({
  name: 'claim',
  id: '/presage/claim/1',
  concurrency: 128,
  request: messageCodec(
    'claim',
    v.strictTuple([key16, v.pipe(uint(FETCHERS_MAX), v.minValue(1)), rows(popId, FETCHERS_MAX)]),
    (claim: Claim) => [idBytes(claim.key16), claim.needed, claim.failed],
    ([key, needed, failed]) => ({ key16: key, needed, failed }),
  ),
  reply: messageCodec(
    'fetchers',
    rows(popId, FETCHERS_MAX),
    (fetchers: readonly PopId[]) => fetchers,
    (fetchers) => fetchers,
  ),
});

/** The fetchers of the files whose home is this PoP: the first PoPs to claim them. Times are monotonic ms. */
export class Claims {
  readonly #fetchers = new BoundedMap<Key16, ReadonlyMap<PopId, number>>(CLAIMS_MAX);
  #clearedAt = Number.NEGATIVE_INFINITY;

  /** Returns the fetchers of a file, after `from` has claimed it. */
  grant(from: PopId, { key16: key, needed, failed }: Claim, now: number): PopId[] {
    const current = [...(this.#fetchers.get(key) ?? [])];
    const fetchers = new Map(current.filter(([pop, until]) => until > now && !failed.includes(pop)));
    if (fetchers.has(from) || fetchers.size < needed) fetchers.set(from, now + CLAIM_MS);
    this.#fetchers.set(key, fetchers);
    return [...fetchers.keys()];
  }

  /**
   * Forgets the claim of a purged file, or all claims if the purge names none. PoPs that all miss the file at once would
   * otherwise ask its former fetcher in vain, and replace it just as it begins again.
   */
  purged(key: Key16 | undefined, now: number): void {
    if (key) this.#fetchers.delete(key);
    // Some sites purge every few seconds. Their downloads in progress must keep their fetchers most of the time.
    else if (now >= this.#clearedAt + CLAIM_MS) {
      this.#fetchers.clear();
      this.#clearedAt = now;
    }
  }
}
