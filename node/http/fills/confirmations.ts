import { PresageError } from '../../../protocol/core/errors.ts';
import { differences, fingerprintOf } from '../../../protocol/core/fingerprint.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import { HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { FairQueue } from '../../platform/fair-queue.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Cache, Found } from '../cache/cache.ts';
import type { EdgeContext } from '../cache/context.ts';
import { reuseOf, type Selected } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { startOf } from '../origins/bodies.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { underRules } from '../proxy/origin-request.ts';
import { codingOf } from '../semantics/fields.ts';
import { outlives } from '../semantics/removals.ts';
import { variantFor } from '../semantics/variants.ts';
import { type UpstreamRequest, withoutCookies } from './fill.ts';
import { clientRequest, repeatedRequest } from './requests.ts';
import { rangeField } from './slices/origin-ranges.ts';

// Releases up to 0.3.0 stored what the origin gave to the PoP's own address, and responses that came with a cookie. Their
// records show neither. So the first use of such a response asks the origin for it again, as an outsider. The request has
// no conditions, because a 304 would also confirm a page in the wrong language.
//
// - An unconfirmed response reaches no client and no peer, not even while the origin fails.
// - It is dropped only if the origin answers differently.
// - Responses that no client requests cost the origin nothing, and a large file costs only its start.

/** Maximum time that clients wait for a confirmation, real ms. Their own requests then go to the origin. */
const TIMEOUT_MS = 10_000;
/** Time after a failure for which the origin is not asked about the same response again, real ms. */
const RETRY_MS = 30_000;
/** Concurrent confirmations. One site gets at most half of them. */
const CONCURRENT_MAX = 32;

/** Confirms the responses of older releases, each of them once. */
export class Confirmations {
  readonly #context: EdgeContext;
  readonly #cache: Cache;
  /** A response that is read from disk for each request is a new object each time, so these are found by name. */
  readonly #pending = new Map<string, Promise<void>>();
  /** Each waiting claim has a waiting client, and those are limited. */
  readonly #turns = new FairQueue(CONCURRENT_MAX, Number.POSITIVE_INFINITY);

  constructor(context: EdgeContext, cache: Cache) {
    this.#context = context;
    this.#cache = cache;
  }

  /** Returns the result of the lookup once the origin has been asked. */
  async resolve(exchange: Exchange, stale: Selected): Promise<Found> {
    const { stored } = stale;
    const { key16, variant } = stored.replica;
    const isFresh = reuseOf(stale, exchange.request, this.#context.deps.demand.now()) === 'fresh';
    const outgoing = isFresh && this.#requestFor(exchange, stored);
    // An ordinary miss then replaces the response.
    if (!outgoing) return { why: 'stale', stale };
    const name = key16 + variant;
    if (!this.#pending.has(name))
      this.#pending.set(
        name,
        this.#settle(outgoing, stored, () => this.#pending.delete(name)),
      );
    await this.#pending.get(name);
    return this.#cache.lookUp(exchange);
  }

  /** Returns the client's own request only if no other can select the variant, and if it could fill the cache as well. */
  #requestFor(exchange: Exchange, stored: StoredResponse): UpstreamRequest | undefined {
    const { request, resolved } = exchange;
    const { key, key16, variant } = stored.replica;
    const { clientHeaders } = request;
    const own = repeatedRequest(this.#context, resolved.site, { key, key16, variant, clientHeaders });
    if (own || request.hasAuthorization || variantFor(request.lines, stored) !== variant) return own;
    return withoutCookies(clientRequest(this.#context, exchange), stored.names);
  }

  /** Never rejects. */
  async #settle(outgoing: UpstreamRequest, stored: StoredResponse, forget: () => void): Promise<void> {
    const { index, clock } = this.#context.deps;
    const { replica } = stored;
    const { key, key16, site, variant, configHash, headers, requestedAt, receivedAt } = replica;
    // A purge that arrives in the meantime must still apply afterwards.
    const ticket = index.begin(key, key16, site, configHash);
    const isConfirmed = await this.#ask(outgoing, stored).catch(() => undefined);
    if (isConfirmed === undefined) return void clock.after(RETRY_MS, forget);
    if (isConfirmed) await index.refresh(ticket, replica, headers, requestedAt, receivedAt);
    else await index.drop(key16, variant);
    forget();
  }

  /** Throws if the origin fails. */
  async #ask(outgoing: UpstreamRequest, stored: StoredResponse): Promise<boolean> {
    const { origin, clock } = this.#context.deps;
    const { resolved, path, headers } = outgoing;
    // A server that compresses while it sends would answer a range with other bytes.
    const isLarge =
      stored.file || (stored.replica.size > HEAD_BYTES && codingOf(stored.headers) === 'identity');
    const range = isLarge ? [rangeField({ start: 0, end: HEAD_BYTES })] : [];
    const signal = new Cancellation();
    const turn = Promise.withResolvers<void>();
    const claim = this.#turns.claim(resolved.site.id, turn.resolve);
    const cancel = clock.after(TIMEOUT_MS, () => {
      signal.abort(new PresageError('CANCELLED'));
      turn.reject(signal.reason);
    });
    let response: OriginResponse | undefined;
    try {
      await turn.promise;
      response = await origin.fetch({
        ...underRules(resolved, path, [...headers, ...range]),
        method: 'GET',
        signal,
      });
      if (isDistress(response.status)) throw new PresageError('ORIGIN_UNREACHABLE');
      return outlives(resolved, stored, response) || (await this.#isSame(outgoing, stored, response));
    } finally {
      response?.body.destroy();
      claim?.release();
      cancel();
    }
  }

  /** Whether a response may be stored, and has the status, the validator, the length and the first bytes of the stored one. */
  async #isSame(
    { resolved }: UpstreamRequest,
    stored: StoredResponse,
    response: OriginResponse,
  ): Promise<boolean> {
    const { status, headers, replica, file } = stored;
    const known = fingerprintOf({ status, headers, length: (file ?? replica).size });
    if (differences(known, fingerprintOf(response), 'body').length > 0) return false;
    if (
      this.#context.cachePolicyOf(resolved, { status, headers: response.headers }, response.receivedAt)
        .refusal
    )
      return false;
    const start = async (body: AsyncIterable<Uint8Array>) =>
      (await startOf(body, HEAD_BYTES + 1)).subarray(0, HEAD_BYTES);
    return (await start(response.body)).equals(await start(this.#context.read(replica)));
  }
}
