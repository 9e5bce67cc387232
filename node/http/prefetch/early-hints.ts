import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import type { Exchange } from '../admission/exchange.ts';
import { isPrivate, type Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { type Lookup, reuseOf } from '../cache/lookup.ts';
import { ageOf } from '../cache/stored-response.ts';
import { type ClientChannel, sendInterim } from '../delivery/delivery.ts';
import { resolvedKey, sharedRequest } from '../fills/requests.ts';
import { type Format, formatOf } from '../formats/formats.ts';
import { Directives } from '../semantics/directives.ts';
import { type Fields, linesOf, withChanges } from '../semantics/fields.ts';
import { explicitLifetime, type Heuristic, heuristicLifetime } from '../semantics/freshness.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { Reader, References } from './reader.ts';

// Early hints (RFC 8297). A browser learns of a page's style sheets only from the page, and of their imports only from
// them. The PoP has scanned them all before.
//
// A member requests /news, which is passed on to the origin. The PoP has the guests' copy of /news, and at once sends a 103
// with the files that block its first paint. The browser loads them while it waits.
//
// - Hints come only from responses that a guest would get from the store now, so they reveal nothing, and purges end them.
// - They name only files that are stored for all clients, and stay fresh in a browser. It would load any other twice, or
//   before the page has set the cookie on which it depends.
// - Browsers act only on the first 103, so a page for which the origin sends its own gets none.
// - The final response stays as it is, and never waits for a scan or the disk.

/** Maximum length of all links, so that the hints fit into a few packets. */
const LINKS_BYTES_MAX = 4_096;
/** Time after the origin's last 103 for a page until the PoP sends its own again, demand ms. */
const ORIGIN_HINTS_MS = 86_400_000;
/** How browsers estimate a lifetime. */
const BROWSER_HEURISTIC: Heuristic = { fraction: 0.1, maxSeconds: Number.POSITIVE_INFINITY };

/** Tells browsers which files block the paint of the page that they request. */
export class EarlyHints {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;
  readonly #reader: Reader;

  constructor(context: EdgeContext, lookup: Lookup, reader: Reader) {
    this.#context = context;
    this.#lookup = lookup;
    this.#reader = reader;
  }

  /** Call it only if `takesHints`. Resolves when the hints are sent, or at the next turn of the event loop. Never rejects. */
  async send(exchange: Exchange & ClientChannel): Promise<void> {
    const { yieldTurn } = this.#context.deps;
    const sent = this.#linksFor(exchange)
      .then(
        (links) =>
          links.length > 0 &&
          sendInterim(
            exchange.response,
            103,
            links.map((link) => ['link', link]),
          ),
      )
      .catch(this.#context.failed);
    await Promise.race([sent, yieldTurn()]);
  }

  async #linksFor(exchange: Exchange): Promise<string[]> {
    const { site, key16 } = exchange.resolved;
    const hintedAt = this.#context.hintedAt.get(key16);
    if (hintedAt !== undefined && this.#context.deps.demand.now() - hintedAt < ORIGIN_HINTS_MS) return [];
    const { lines } = sharedRequest(this.#context, exchange);
    const links = new Map<ResourceKey, string>();
    let room = LINKS_BYTES_MAX;
    const follow = async (from: Resolved, format: Format): Promise<void> => {
      for (const { key, target, as, isCrossOrigin } of await this.#blockersOf(from, format, lines)) {
        const link = `<${target}>; rel=preload; as=${as}${isCrossOrigin ? '; crossorigin' : ''}`;
        // Skip a target that starts with two slashes, which browsers would read as a host.
        const isFit = link.length <= room && !target.startsWith('//') && !isNeverCached(site, key);
        if (!isFit || links.has(key)) continue;
        const file = resolvedKey(site, { key });
        if (!(await this.#loadsOnce(file))) continue;
        links.set(key, link);
        room -= link.length;
        if (as === 'style') await follow(file, 'css');
      }
    };
    await follow(exchange.resolved, 'html');
    return [...links.values()];
  }

  async #loadsOnce({ site, key16, effectiveRules }: Resolved): Promise<boolean> {
    const { index, demand } = this.#context.deps;
    return (await index.load(key16)).some((replica) => {
      const stored = this.#context.stored(replica, site);
      const { status, isReusable, isParticular, names, fields, contentType, limits } = stored;
      if (status !== 200 || !isReusable || isParticular || names.includes('cookie')) return false;
      const { responseHeaders = {} } = (effectiveRules.forResponse?.(status, contentType) ?? effectiveRules)
        .settings;
      const now = demand.now();
      // Assume age 0 for a file that is too stale to serve, because it is renewed before the browser gets it.
      const age = stored.stalenessMs(now) < 1000 * limits.whileRevalidate ? ageOf(stored, now) : 0;
      return browserLifetime(withChanges(fields, responseHeaders), now) > age + 1;
    });
  }

  async #blockersOf(
    resolved: Resolved,
    format: Format,
    lines: RequestLines,
  ): Promise<References['blockers']> {
    const { index, demand } = this.#context.deps;
    if (isPrivate(resolved) || resolved.signed || isNeverCached(resolved.site, resolved.key)) return [];
    const held = this.#lookup.select(resolved, lines, await index.load(resolved.key16));
    if (!held || reuseOf(held, { directives: Directives.NONE }, demand.now()) === 'revalidate') return [];
    const { replica, isReusable } = held.stored;
    if (replica.status !== 200 || !isReusable || formatOf(resolved.path, replica.headers) !== format)
      return [];
    return (await this.#reader.read(resolved, this.#context.contentOf(replica)))?.blockers ?? [];
  }
}

/** Returns the freshness lifetime in a private cache, seconds. */
function browserLifetime(fields: Fields, now: number): number {
  const directives = new Directives([...linesOf(fields, 'cache-control'), ...linesOf(fields, 'pragma')]);
  if (directives.has('no-store') || directives.unqualified('no-cache')) return 0;
  const maxAge = directives.seconds('max-age');
  if (maxAge !== undefined) return typeof maxAge === 'number' ? maxAge : 0;
  const control = { directives: Directives.NONE, targeted: false };
  const heuristic = directives.has('must-revalidate') ? undefined : BROWSER_HEURISTIC;
  return explicitLifetime(control, fields, now) ?? heuristicLifetime(200, control, fields, heuristic, now);
}
