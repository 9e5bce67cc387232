import { hash } from 'node:crypto';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import { isSigned } from '../../../protocol/sites/key.ts';
import { followsTo } from '../../../protocol/sites/origins.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Reply } from '../cache/reply.ts';
import { oweCookies } from '../delivery/owed-cookies.ts';
import { discard } from '../origins/bodies.ts';
import type { OriginRequest, OriginResponse } from '../origins/origin.ts';
import { targetOf } from '../origins/redirects.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import { NARROWING } from '../semantics/request-fields.ts';
import { expiryOf, isPresigned } from '../semantics/signatures.ts';
import { FACTS, nameOf, sharingStatusOf } from '../semantics/variants.ts';
import { originRequest, underRules } from './origin-request.ts';
import { askOrigin, passedReply } from './pass.ts';

// Forward auth, like `auth_request` in nginx, but against the requested URL itself. Private downloads are the same for
// all who may read them, so the body can come from the cache while the origin still decides on access.
//
// A client requests /builds/app.zip with a token. The origin gets a HEAD with the client's headers, or a GET for one
// byte if a signature covers the method. After a 200 or 206, the client may use the cache. After a refusal, it gets the
// origin's response.
//
// - A grant holds only for the same URL and headers, for at most a minute, and not beyond a known expiry of the
//   credential. Refusals are not cached.
// - Without a cached grant, a request fails if the origin cannot be reached.
// - Redirects are not followed, because the 200 of a login page proves nothing.
// - A request with unknown headers or an unusual path must also be granted without them.

/** How long a grant of the origin is cached, real ms. */
const REMEMBERED_MS = 60_000;
const REMEMBERED_MAX = 65_536;
const SOURCE = { why: 'bypass', detail: 'authorize' } as const;

/** Lets the origin decide who may read a stored response (`authorize = "origin"`). */
export class Authorizer {
  readonly #context: EdgeContext;
  /** The expiry of each grant by a hash of the whole auth request, monotonic ms. */
  readonly #grants = new BoundedMap<string, number>(REMEMBERED_MAX);

  constructor(context: EdgeContext) {
    this.#context = context;
  }

  /** Returns the reply of `read` if the client may use the cache, and otherwise that of the origin. Throws `ORIGIN_*`. */
  async guard(exchange: Exchange, read: () => Promise<Reply>): Promise<Reply> {
    return (await this.#refusalOf(exchange)) ?? read();
  }

  async #refusalOf(exchange: Exchange): Promise<Reply | undefined> {
    const context = this.#context;
    const whole = originRequest(context, exchange, false);
    const own = authRequestFor(exchange, whole);
    const refused = await this.#ask(exchange, own);
    if (refused && own.method === whole.method && refused.status >= 400 && refused.status !== 416)
      return passedReply(context, exchange, refused, SOURCE);
    const plain = refused ? undefined : canonicalFormOf(exchange, own);
    const other = refused ?? (plain && (await this.#ask(exchange, plain)));
    if (!other) return undefined;
    // Send the client's own request instead. The response to the check may differ, as by lacking an error's body.
    discard(other);
    return passedReply(context, exchange, (await askOrigin(context, exchange, whole)).response, SOURCE);
  }

  /** Returns the origin's response, unless it grants access. */
  async #ask(exchange: Exchange, authRequest: OriginRequest): Promise<OriginResponse | undefined> {
    const { clock, metrics } = this.#context.deps;
    const { request, resolved } = exchange;
    const count = (result: string) =>
      metrics.count('origin_authorizations_total', { site: resolved.site.id, result });
    // Key the decision by all headers, because any of them may be a credential.
    const key = hash(
      'sha256',
      JSON.stringify([resolved.key, authRequest.method, authRequest.path, authRequest.headers]),
    );
    const askedAt = clock.monotonic();
    if (askedAt < (this.#grants.get(key) ?? 0)) return void count('remembered');
    const validMs = expiryOf(resolved.verbatim, request.lines('authorization')[0]) - clock.now();
    const { response } = await askOrigin(this.#context, exchange, authRequest);
    oweCookies(request, response.headers);
    const isAllowed = isGranted(response, resolved);
    count(isAllowed ? 'allowed' : 'refused');
    if (!isAllowed) return response;
    discard(response);
    this.#grants.set(key, askedAt + Math.min(REMEMBERED_MS, validMs));
    return undefined;
  }
}

/**
 * Returns a question without unknown headers and with the canonical path, if it has either. The origin may have allowed
 * something else because of them, such as another method or a page for unknown paths, but the store ignores them.
 */
function canonicalFormOf(
  { request, resolved }: Exchange,
  authRequest: OriginRequest,
): OriginRequest | undefined {
  const unknown = request.lines(FACTS.unknown).map(nameOf);
  const headers = authRequest.headers.filter(([name]) => !unknown.includes(name));
  const query = request.path.slice(withoutQuery(request.path).length);
  const { path } = underRules(resolved, withoutQuery(resolved.path) + query, []);
  return path === authRequest.path && headers.length === authRequest.headers.length
    ? undefined
    : { ...authRequest, path, headers };
}

/** Returns the smallest request for which the client's credentials are valid. */
function authRequestFor({ request, resolved }: Exchange, whole: OriginRequest): OriginRequest {
  // Follow no redirects, which may lead to a login page whose 200 proves nothing.
  const settings = { ...resolved.effectiveRules.settings, follow: [] };
  const outgoing = { ...whole, settings, interim: undefined };
  if (request.signsNarrowing) return outgoing;
  const headers = whole.headers.filter(([name]) => !NARROWING.has(name));
  const signsMethod = isSigned(resolved.verbatim) || /^AWS/.test(request.lines('authorization')[0] ?? '');
  return signsMethod && request.method === 'GET'
    ? { ...outgoing, headers: [...headers, ['range', 'bytes=0-0']] }
    : { ...outgoing, method: 'HEAD', headers };
}

/** A redirect grants access only if it evidently hands out the content: as a presigned URL, or under its hash. */
function isGranted(response: OriginResponse, { host, key, effectiveRules }: Resolved): boolean {
  // Take no grant from a later origin, or a public file there would open the first one's private file of that name.
  if (sharingStatusOf(response) === 404) return false;
  if (response.status === 200 || response.status === 206) return true;
  const target = targetOf(response, `http://${host}`);
  if (!target || target.host === host || !followsTo(effectiveRules.settings.follow, target)) return false;
  const named = namedHashOf(key);
  return isPresigned(target.search) || (named !== undefined && target.pathname.includes(named.hex));
}
