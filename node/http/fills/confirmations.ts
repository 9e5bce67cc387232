import { PresageError } from '../../../protocol/core/errors.ts';
import { differences, fingerprintOf, validatorsAgree } from '../../../protocol/core/fingerprint.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import { CLEARED_FIELD } from '../../../protocol/core/replica.ts';
import { HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { areStorable } from '../../../protocol/core/wire/http-metadata.ts';
import { plainReplica } from '../../../protocol/replication/catalogue/held-replica.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Cache, Found } from '../cache/cache.ts';
import type { EdgeContext } from '../cache/context.ts';
import { reuseOf, type Selected } from '../cache/lookup.ts';
import { type StoredResponse, storedFields } from '../cache/stored-response.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { during } from '../messages/stopwatch.ts';
import { startOf } from '../origins/bodies.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { rangeField } from '../origins/ranges.ts';
import { underRules } from '../proxy/origin-request.ts';
import { cacheControlOf } from '../semantics/cache-control.ts';
import { codingOf, type Fields } from '../semantics/fields.ts';
import { OF_MESSAGE } from '../semantics/ranges.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { hasValidator } from '../semantics/validators.ts';
import { variantFor, withImpliedVary, withRuledVary } from '../semantics/variants.ts';
import type { UpstreamRequest } from './fill.ts';
import { detached, repeatedRequest } from './requests.ts';

// Releases up to 0.4.0 could store the response to one person, or put a header of that person into a public one. Their
// records do not show it. So the first use of an old response asks the origin for it again, as an outsider. The request
// has no conditions, because a 304 would also confirm a personal page, and need not have all headers.
//
// - An unconfirmed response reaches no client and no peer, not even while the origin fails.
// - No old header is kept. The body is kept, unless the origin answers differently.
// - Responses that no client requests cost the origin nothing, and a large file costs only its start.
// - A client waits, so the request is not queued. While background requests pause, the client's own goes instead.

/** Maximum time that clients wait for a confirmation, real ms. Their own requests then go to the origin. */
const TIMEOUT_MS = 10_000;
/** Time after a failure for which the origin is not asked about the same response again, real ms. */
const RETRY_MS = 30_000;
/** Fields that Presage has added to a stored response, and that stay true. */
const OWN_FIELDS = new Set([CLEARED_FIELD, 'content-range']);
/** Parts of a variant for absent headers that a background request lacks anyway, such as Cookie. */
const ABSENT = /^(?!accept|origin).+\n-\n/gm;

/** Confirms the responses of older releases, each of them once. */
export class Confirmations {
  readonly #context: EdgeContext;
  readonly #cache: Cache;
  /** A response that is read from disk for each request is a new object each time, so these are found by name. */
  readonly #pending = new Map<string, Promise<void>>();

  constructor(context: EdgeContext, cache: Cache) {
    this.#context = context;
    this.#cache = cache;
  }

  /** Returns the result of the lookup once the origin has been asked. */
  async resolve(exchange: Exchange, stale: Selected): Promise<Found> {
    const { stored } = stale;
    const { key, key16, variant } = stored.replica;
    const { index, demand } = this.#context.deps;
    const confirmed = { stored, validity: index.validity(stored.replica) };
    const isFresh = reuseOf(confirmed, exchange.request, demand.now()) === 'fresh';
    const { clientHeaders } = exchange.request;
    const outgoing =
      isFresh &&
      isComparable(stored) &&
      this.#context.background.of(exchange.resolved).pausedMs === 0 &&
      repeatedRequest(this.#context, exchange.resolved.site, {
        key,
        key16,
        variant: variant.replace(ABSENT, ''),
        clientHeaders,
      });
    // Without a request that could confirm the response, let an ordinary miss replace it.
    if (!outgoing) return { why: 'stale', stale };
    const name = key16 + variant;
    if (!this.#pending.has(name))
      this.#pending.set(
        name,
        this.#settle(detached(outgoing, exchange.permit.network), stored, () => this.#pending.delete(name)),
      );
    await during(exchange.permit.stopwatch, 'origin', this.#pending.get(name));
    return this.#cache.lookUp(exchange);
  }

  /** Never rejects. */
  async #settle(outgoing: UpstreamRequest, stored: StoredResponse, forget: () => void): Promise<void> {
    const { index, clock, demand } = this.#context.deps;
    const { replica } = stored;
    const { key, key16, site, variant, configHash, provenance } = replica;
    // Take the ticket before the request, so that a purge that arrives in the meantime still applies.
    const ticket = index.begin(key, key16, site, configHash);
    const requestedAt = demand.now();
    try {
      const headers = await this.#ask(outgoing, stored);
      // Check that the replica is still stored, because a write or a newer response may have replaced it.
      const isCurrent = (await index.load(key16)).some(
        (held) => held.variant === variant && held.receivedAt === replica.receivedAt,
      );
      if (isCurrent && !headers) await index.drop(key16, variant);
      if (isCurrent && headers)
        await index.store(ticket, {
          ...plainReplica(replica),
          headers,
          tags: surrogateKeysOf(headers),
          requestedAt,
          receivedAt: demand.now(),
          // Keep the sources, on which the rest of a large body depends. Drop the signature of the old headers.
          provenance: provenance && { ...provenance, signature: undefined },
        });
      forget();
    } catch {
      clock.after(RETRY_MS, forget);
    }
  }

  /** Returns the new headers for the stored body, or `undefined` if it must be dropped. Throws if the origin fails. */
  async #ask(outgoing: UpstreamRequest, stored: StoredResponse): Promise<Fields | undefined> {
    const { origin, clock } = this.#context.deps;
    const { resolved, path, headers, requester } = outgoing;
    // Request only the start of a large body, unless it is compressed: a range could then have other bytes.
    const isLarge =
      stored.file || (stored.replica.size > HEAD_BYTES && codingOf(stored.headers) === 'identity');
    const range = isLarge ? [rangeField({ start: 0, end: HEAD_BYTES })] : [];
    const signal = new Cancellation();
    const cancel = clock.after(TIMEOUT_MS, () => signal.abort(new PresageError('CANCELLED')));
    let response: OriginResponse | undefined;
    try {
      response = await origin.fetch({
        ...underRules(resolved, path, [...headers, ...range]),
        method: 'GET',
        fills: 'resource',
        network: requester.network,
        signal,
      });
      this.#context.background.of(resolved).observe(response);
      if (isDistress(response.status)) throw new PresageError('ORIGIN_UNREACHABLE');
      return (await this.#isSame(stored, response)) ? this.#headersOf(outgoing, stored, response) : undefined;
    } finally {
      response?.body.destroy();
      cancel();
    }
  }

  /** Whether a response has the status, the validator, the length and the first bytes of the stored one. */
  async #isSame(
    { status, headers, replica, file }: StoredResponse,
    response: OriginResponse,
  ): Promise<boolean> {
    const known = fingerprintOf({ status, headers, length: (file ?? replica).size });
    const seen = fingerprintOf(response);
    if (differences(known, seen, 'body').length > 0) return false;
    if (replica.size >= HEAD_BYTES && !validatorsAgree(known, seen)) return false;
    const start = async (body: AsyncIterable<Uint8Array>) =>
      (await startOf(body, HEAD_BYTES + 1)).subarray(0, HEAD_BYTES);
    return (await start(response.body)).equals(await start(this.#context.read(replica)));
  }

  /** Returns the headers that a fill would store, or `undefined` if it would store nothing under the old variant. */
  #headersOf(
    outgoing: UpstreamRequest,
    { status, replica }: StoredResponse,
    response: OriginResponse,
  ): Fields | undefined {
    const { resolved, lines } = outgoing;
    const keyed = withImpliedVary(
      withRuledVary(response, resolved.effectiveRules.settings.key),
      outgoing.headers,
    );
    const whole = {
      ...response,
      status,
      headers: keyed.filter(([name]) => response.status !== 206 || !OF_MESSAGE.test(name)),
    };
    const { refusal, omit } = this.#context.cachePolicyOf(resolved, whole, response.receivedAt);
    const headers = [
      ...storedFields(whole, omit),
      ...replica.headers.filter(([name]) => OWN_FIELDS.has(name)),
    ];
    return !refusal && variantFor(lines, whole) === replica.variant && areStorable(headers)
      ? headers
      : undefined;
  }
}

/**
 * Whether the start of a body can vouch for all of it. Old releases shared the response to a token if it had
 * `must-revalidate`, and such a body may differ from the public one only at its end.
 */
const isComparable = ({ replica, file, headers }: StoredResponse): boolean =>
  file !== undefined ||
  replica.size < HEAD_BYTES ||
  (hasValidator(headers) && !cacheControlOf(headers).directives.has('must-revalidate'));
