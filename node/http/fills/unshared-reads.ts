import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Key16 } from '../../../protocol/ids.ts';
import { pairOf } from '../../../protocol/sites/conditions.ts';
import { after, type Soon } from '../../platform/eventual.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Reply } from '../cache/reply.ts';
import type { Forwarded } from '../cache/source.ts';
import { originRequest } from '../proxy/origin-request.ts';
import { askOrigin, passedReply } from '../proxy/pass.ts';
import { linesOf } from '../semantics/fields.ts';
import { namesFile } from '../semantics/media-types.ts';
import { whyNotStored } from '../semantics/terms.ts';
import { varyNames } from '../semantics/vary.ts';
import { type Cacheability, patternOf } from './cacheability.ts';

/** Maximum number of cookie names, of resources, and of patterns that are remembered. */
const REMEMBERED_MAX = 16_384;
const NAME_LENGTH_MAX = 128;

/**
 * Passes requests on as they came if their responses would not be shared. Rules remove cookies and parameters so that
 * clients can share a response. Without that gain, the removal only breaks logins and counters.
 */
export class UnsharedReads {
  readonly #context: EdgeContext;
  readonly #cacheability: Cacheability;
  /** The cookies that the origins have set, by site and name. Those of analytics scripts are not among them. */
  readonly #cookies = new BoundedMap<string, true>(REMEMBERED_MAX);
  /** Resources whose last response to an unchanged request showed nothing personal. */
  readonly #harmless = new BoundedMap<Key16, true>(REMEMBERED_MAX);
  /** Patterns of URLs for which the origin has refused a request without one of its cookies, and shared nothing since. */
  readonly #guarded = new BoundedMap<number, true>(REMEMBERED_MAX);

  constructor(context: EdgeContext, cacheability: Cacheability) {
    this.#context = context;
    this.#cacheability = cacheability;
  }

  /** Learns which cookies the origin sets, and where it demands them. */
  observe(exchange: Exchange, { status, fields, personal, source }: Reply): void {
    const { site, key } = exchange.resolved;
    if ((!site.rules && !site.preset) || source.kind === 'hit') return;
    if ((status === 401 || status === 403) && this.#lacksOwnCookie(exchange))
      this.#guarded.set(patternOf(key), true);
    else if (source.isReusable && status === 200 && this.#guarded.size > 0)
      this.#guarded.delete(patternOf(key));
    for (const line of linesOf(personal ?? fields, 'set-cookie')) {
      const [name] = pairOf(line);
      if (name.length <= NAME_LENGTH_MAX) this.#cookies.set(`${site.id} ${name}`, true);
    }
  }

  /** Whether a miss should take this way. `isStored` tells whether an older response for it is stored. */
  applies(exchange: Exchange, isStored: boolean): boolean {
    const { request, resolved } = exchange;
    if (!request.isReduced) return false;
    if (this.#cacheability.isUnshareable({ resolved, lines: request.lines })) return true;
    if (isStored) return false;
    if (this.#guarded.has(patternOf(resolved.key)) && this.#lacksOwnCookie(exchange)) return true;
    if (this.#harmless.has(resolved.key16)) return false;
    // A first request cannot be repeated, so it stays unchanged if there is reason to expect a personal page.
    if (this.#cacheability.resemblesUnshareable(resolved)) return true;
    return (
      this.#lacksOwnCookie(exchange) && (!namesFile(resolved.key) || /\.json(?:\?|$)/.test(resolved.key))
    );
  }

  #lacksOwnCookie({ request, resolved }: Exchange): boolean {
    return request.removedCookies.some((name) => this.#cookies.has(`${resolved.site.id} ${name}`));
  }

  /** Stores nothing, because the response may depend on the restored parts. Throws `HTTP_*` or `ORIGIN_*`. */
  forward(exchange: Exchange, why: Forwarded): Soon<Reply> {
    const context = this.#context;
    const { request, resolved, interim } = exchange;
    const hadCookies = request.removedCookies.length > 0;
    request.restore();
    const unchanged = originRequest(context, exchange, false, interim);
    return after(askOrigin(context, exchange, unchanged), ({ response }) => {
      const { status, headers, receivedAt } = response;
      const whole = { status: status === 206 || status === 304 ? 200 : status, headers };
      const refusal = whyNotStored(request, context.termsOf(resolved, whole, receivedAt));
      // With its cookies, a response can look shareable although one without them would set them again.
      if (refusal || hadCookies) this.#cacheability.stillUnshareable({ resolved, lines: request.lines });
      if (refusal || varyNames(headers).includes('cookie')) this.#harmless.delete(resolved.key16);
      else this.#harmless.set(resolved.key16, true);
      const source = { why, originStatus: status, detail: refusal ?? 'unchanged' };
      return passedReply(context, exchange, response, source);
    });
  }
}
