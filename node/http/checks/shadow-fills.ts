import { partsBetween } from '../../../protocol/admin/checks/noise.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { FetchTicket } from '../../../protocol/core/replica.ts';
import { type Rate, TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { ABANDONED } from '../admission/quotas.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { PersonalRequest } from '../fills/fill.ts';
import { clientRequest, detached, withoutCookies, withoutUnkeyed } from '../fills/requests.ts';
import { carriesSession } from '../fills/sessions.ts';
import { Cancellation } from '../messages/cancellation.ts';
import { whyNotStored } from '../semantics/cache-policy.ts';
import { endToEnd } from '../semantics/fields.ts';
import {
  asWhole,
  hasPersonalCookies,
  sharingStatusOf,
  unkeyedNames,
  withImpliedVary,
  withRuledVary,
} from '../semantics/variants.ts';
import { fetchSample, type Recorded } from './origin-samples.ts';
import { HASHED_BYTES_MAX, isRefusal, sampleOf, traitsOfRequest } from './samples.ts';
import { compare, enterUncompared, explain, type ReceivedResponse, wasHit } from './shadow-comparisons.ts';
import { comparedOf, count, type Shadowed } from './shadow-requests.ts';
import type { Evaluated, Shadows } from './shadows.ts';

/** Budgets of a PoP in shadow mode: for shadow entries, for additional origin requests, and for hashed bytes. */
const FILL_RATE: Rate = { perSecond: 20, burst: 2_000 };
const REQUEST_RATE: Rate = { perSecond: 5, burst: 500 };
const BYTE_RATE: Rate = { perSecond: 2 * HASHED_BYTES_MAX, burst: 64 * HASHED_BYTES_MAX };
const ACTIVE_MAX = 32;
const LIMIT = { ms: 30_000, bytes: HASHED_BYTES_MAX };
/** Time without a further request for a URL whose shared form could not be stored, real ms. */
const PAUSE_MS = 600_000;
const PAUSED_MAX = 4_096;

/**
 * Fills shadow entries with what the live rule would share: the response to a request without the cookies, parameters
 * and unknown headers that select no variant. If all clients send `?w=200` and the key omits it, none of their own
 * responses shows that.
 *
 * A client's own response is used if its request had nothing to remove. Otherwise the origin gets a second request, but only
 * after a response that the rule would have stored, and never with credentials. It takes the route of the live rules.
 */
export class ShadowFills {
  readonly bytes = new TokenBucket(BYTE_RATE, 0);
  readonly #context: EdgeContext;
  readonly #shadows: Shadows;
  readonly #fills = new TokenBucket(FILL_RATE, 0);
  readonly #requests = new TokenBucket(REQUEST_RATE, 0);
  readonly #active = new Set<Cancellation>();
  /** Each pause names its version of the site, so that corrected rules start without pauses. Times are monotonic ms. */
  readonly #paused = new BoundedMap<Key16, { readonly site: object; readonly until: number }>(PAUSED_MAX);

  constructor(context: EdgeContext, shadows: Shadows) {
    this.#context = context;
    this.#shadows = shadows;
  }

  /** Evaluates a response under the rules in shadow mode, and frees its body. Never rejects. */
  async evaluate(
    { request, resolved }: Shadowed,
    response: Recorded,
    ticket: FetchTicket,
  ): Promise<Evaluated> {
    const { clock } = this.#context.deps;
    const { body } = response;
    this.bytes.spend(clock.monotonic(), Math.min(body.length, HASHED_BYTES_MAX));
    const headers = withImpliedVary(
      withRuledVary(asWhole(response), resolved.effectiveRules.settings.key),
      endToEnd(request.raw),
    );
    const head = asWhole({ status: response.status, headers });
    const policy = this.#context.cachePolicyOf(resolved, head, clock.now());
    const { fingerprint, isShareable } = await sampleOf(response, policy, body, request.removedParameters);
    body.bytes = undefined;
    return { ...head, policy, ticket, fingerprint, isShareable };
  }

  /** Throws `STORE_*`. */
  async fill(shadowed: Shadowed, received: ReceivedResponse): Promise<void> {
    const { request, resolved, live } = shadowed;
    const own = detached(clientRequest(this.#context, { ...live, request, resolved }));
    const shared = sharedForm(own, received);
    if (whyNotStored(shared, received.policy)) return unstorable(shadowed, received, this.#shadows);
    // Store nothing if the response varies by cookies that a preset would remove.
    const { names } = received.policy;
    if (names.includes('cookie') && hasPersonalCookies(own.lines, names))
      return count(shadowed, { unstorable: 1 });
    if (received.isWhole && answers(shadowed, received, shared))
      return this.#store(shadowed, shared, received);
    const pause = this.#paused.get(resolved.key16);
    const now = this.#context.deps.clock.monotonic();
    if (pause?.site !== resolved.site || pause.until <= now) {
      const hasCredentials = carriesSession(shared, names) || request.needsForwardAuth || resolved.signed;
      if (hasCredentials || !this.#context.options.makesBackgroundRequests) return enterUncompared(shadowed);
      if (this.#context.background.of(live.resolved).pausedMs > 0) return count(shadowed, { skipped: 1 });
      if (await this.#fillShared(shadowed, received, shared)) return;
      this.#paused.set(resolved.key16, { site: resolved.site, until: now + PAUSE_MS });
    }
    // The live rule would still store a response for the same cookies or unknown headers.
    if (received.isWhole && !request.isReduced && !whyNotStored(own, received.policy))
      await this.#store(shadowed, own, received);
    else count(shadowed, { unstorable: 1 });
  }

  close(): void {
    for (const signal of this.#active) signal.abort(ABANDONED);
  }

  /** Returns false if the origin has shown that the live rule could not share the resource. */
  async #fillShared(
    shadowed: Shadowed,
    received: ReceivedResponse,
    shared: PersonalRequest,
  ): Promise<boolean> {
    const { request } = shadowed;
    const fetched = await this.#fetch(shadowed, shared);
    if (!fetched) return true;
    const lacksCookies = request.allCookies !== '' && shared.lines('cookie').length === 0;
    const isAnonymous = lacksCookies || unkeyedNames(request.lines, received).length > 0;
    const variesByCookie =
      lacksCookies && fetched.policy.names.includes('cookie') && hasPersonalCookies(request.lines, []);
    const isUsable = !isAnonymous || (sharingStatusOf(fetched) < 300 && !variesByCookie);
    const isStored = isUsable && !whyNotStored(shared, fetched.policy);
    if (isStored) await this.#store(shadowed, shared, fetched);
    else if (isAnonymous) {
      // Store nothing: the live rule would repeat the request with its cookies.
      // If the status differs, a removed parameter may be the cause instead, so record the request as not compared.
      if (request.removedParameters.length > 0 && fetched.status !== received.status)
        enterUncompared(shadowed);
      return false;
    }
    const removed = [...traitsOfRequest(request, fetched.policy.names).keys()].filter(
      (name) => !name.startsWith('header '),
    );
    const compared = compare(shadowed, received, fetched, removed);
    const control =
      compared?.parts.length && isStored && !wasHit(received) && (await this.#fetch(shadowed, shared));
    if (control)
      explain(shadowed, compared, partsBetween(fetched, control).length === 0 ? 'request' : 'random');
    return isStored;
  }

  async #fetch(shadowed: Shadowed, shared: PersonalRequest): Promise<Evaluated | undefined> {
    if (this.#active.size >= ACTIVE_MAX || !this.#requests.take(this.#context.deps.clock.monotonic()))
      return void count(shadowed, { skipped: 1 });
    const ticket = this.#shadows.ticket(shadowed.resolved);
    const signal = new Cancellation();
    count(shadowed, { originRequests: 1 });
    this.#active.add(signal);
    const response = await fetchSample(
      this.#context,
      { ...shared, resolved: shadowed.live.resolved },
      LIMIT,
      signal,
    );
    this.#active.delete(signal);
    noteFetched(shadowed, response !== undefined);
    return response && this.evaluate(shadowed, response, ticket);
  }

  async #store(shadowed: Shadowed, { lines }: PersonalRequest, response: Evaluated): Promise<void> {
    noteFetched(shadowed, true);
    if (!this.#fills.take(this.#context.deps.clock.monotonic())) return count(shadowed, { skipped: 1 });
    await this.#shadows.store(lines, traitsOfRequest(shadowed.request, response.policy.names), response);
  }
}

function noteFetched({ records, resolved }: Shadowed, isAnswered: boolean): void {
  for (const { coverage } of records) coverage.fetched(resolved.path, isAnswered);
}

/** Returns a request without the cookies and unknown headers that select no variant of a response. */
function sharedForm(own: PersonalRequest, { headers, policy }: Evaluated): PersonalRequest {
  const { stripCookies } = own.resolved.effectiveRules.settings;
  return withoutCookies(withoutUnkeyed(own, headers), stripCookies ? [] : policy.names);
}

/** Whether a client's response is also that to the `shared` form of its request. */
function answers(
  { request, resolved, live }: Shadowed,
  received: ReceivedResponse,
  shared: PersonalRequest,
): boolean {
  const { stored } = received.source;
  if (live.resolved.key !== resolved.key) return false;
  // A common response from the live cache was already fetched for all clients.
  if (stored && !stored.isParticular && !received.policy.names.includes('cookie')) return true;
  const keepsCookies = request.allCookies === '' || shared.lines('cookie').length > 0;
  return keepsCookies && !request.isReduced && unkeyedNames(request.lines, received).length === 0;
}

/** Counts a response that the rules in shadow mode would not have stored. */
function unstorable(shadowed: Shadowed, received: ReceivedResponse, shadows: Shadows): void {
  const { request, resolved, records } = shadowed;
  const { status, policy } = received;
  count(shadowed, { unstorable: 1, refused: Number(isRefusal(status)), lostHits: Number(wasHit(received)) });
  if (request.hasAuthorization) return;
  const { target } = comparedOf(shadowed);
  const isPrivate = status < 300 && (policy.refusal === 'private' || policy.refusal === 'no-store');
  if ((isPrivate || isRefusal(status)) && !policy.names.includes('cookie'))
    for (const { coverage } of records) coverage.withheld(target, shadows.presence(resolved));
  if (!resolved.effectiveRules.settings.stripCookies) return;
  // Excuse the URL only for a client without cookies. Another, once stripped, might get a blurred private photo.
  if (request.allCookies === '') for (const { coverage } of records) coverage.excuse(target);
  else if (status < 400 && !received.isShareable) enterUncompared(shadowed);
}
