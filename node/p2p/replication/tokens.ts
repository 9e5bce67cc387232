import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { OfferedReplica } from '../../../protocol/replication/messages.ts';

/** Age at which a token is renewed, ms. Tokens are valid for one minute. */
const RENEWED_MS = 45_000;

/** The tokens that permit fetching one blob, by holder. */
export class TransferTokens {
  readonly #replica: Pick<Replica, 'content'>;
  readonly #offer: (holder: PopId) => Promise<OfferedReplica | undefined>;
  readonly #now: () => number;
  readonly #tokens = new Map<PopId, { readonly token: Promise<string>; readonly at: number }>();

  /** `offer` requests a replica of the same resource and variant, `now` is monotonic, ms. */
  constructor(
    replica: Pick<Replica, 'content'>,
    offer: (holder: PopId) => Promise<OfferedReplica | undefined>,
    now: () => number,
  ) {
    this.#replica = replica;
    this.#offer = offer;
    this.#now = now;
  }

  /** Records the token of an accepted offer. */
  put(holder: PopId, token: string): void {
    this.#tokens.set(holder, { token: Promise.resolve(token), at: this.#now() });
  }

  /** Returns a valid token. Throws `CONTENT_MISSING` if the holder does not offer this blob. */
  of(holder: PopId): Promise<string> {
    const known = this.#tokens.get(holder);
    if (known && this.#now() - known.at < RENEWED_MS) return known.token;
    const token = this.#request(holder);
    this.#tokens.set(holder, { token, at: this.#now() });
    return token;
  }

  async #request(holder: PopId): Promise<string> {
    const offered = await this.#offer(holder);
    if (typeof offered?.body !== 'string' || offered.replica.content !== this.#replica.content)
      throw new PresageError('CONTENT_MISSING', 'the holder does not offer this blob');
    return offered.body;
  }
}
