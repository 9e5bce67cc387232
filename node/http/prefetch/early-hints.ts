import { codeOf } from '../../../protocol/core/errors.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { Resolved } from '../admission/request.ts';
import { isPrivate } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { type Lookup, reuseOf } from '../cache/lookup.ts';
import { resolvedKey, sharedRequest } from '../fills/requests.ts';
import type { Format } from '../formats/formats.ts';
import { formatOf } from '../formats/formats.ts';
import { Directives } from '../semantics/directives.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { Reader, References } from './reader.ts';

// Early hints (RFC 8297). A browser learns of a page's style sheets only from the page, and of their imports only from
// them. The PoP has scanned them all before.
//
// A member requests /news, which is passed on to the origin. The PoP has the guests' copy of /news, and at once sends a 103
// with the files that block its first paint. The browser loads them while it waits.
//
// - Hints come only from responses that a guest would get from the store now, so they reveal nothing, and purges end them.
// - They name only files that are stored for all clients. A browser would load any other twice, or before the page has set
//   the cookie on which it depends.
// - The final response stays as it is, and never waits for a scan or the disk.

/** Maximum number of links, and length of a target, so that the hints fit into a few packets. */
const LINKS_MAX = 16;
const TARGET_MAX = 256;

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
  async send(exchange: Exchange): Promise<void> {
    const { metrics, yieldTurn } = this.#context.deps;
    const sent = this.#linksFor(exchange)
      .then(
        (links) =>
          links.length > 0 &&
          exchange.interim(
            103,
            links.map((link) => ['link', link]),
          ),
      )
      .catch((error) => metrics.count('errors_total', { code: codeOf(error) }));
    await Promise.race([sent, yieldTurn?.() ?? sent]);
  }

  async #linksFor(exchange: Exchange): Promise<string[]> {
    const { site } = exchange.resolved;
    const { lines } = sharedRequest(this.#context, exchange);
    const links = new Map<ResourceKey, string>();
    const follow = async (from: Resolved, format: Format): Promise<void> => {
      for (const { key, target, as, isCrossOrigin } of await this.#blockersOf(from, format, lines)) {
        // Two slashes would start the name of a host.
        const isFit = target.length <= TARGET_MAX && !target.startsWith('//') && !isNeverCached(site, key);
        if (!isFit || links.has(key) || links.size >= LINKS_MAX) continue;
        const file = resolvedKey(site, { key, key16: key16Of(key, site.secret) });
        if (!(await this.#isForAll(file))) continue;
        links.set(key, `<${target}>; rel=preload; as=${as}${isCrossOrigin ? '; crossorigin' : ''}`);
        if (as === 'style') await follow(file, 'css');
      }
    };
    await follow(exchange.resolved, 'html');
    return [...links.values()];
  }

  async #isForAll({ site, key16 }: Resolved): Promise<boolean> {
    return (await this.#context.deps.index.load(key16)).some((replica) => {
      const { status, isReusable, isParticular, names } = this.#context.stored(replica, site);
      return status === 200 && isReusable && !isParticular && !names.includes('cookie');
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
    const { replica, isReusable, isUnconfirmed } = held.stored;
    if (
      replica.status !== 200 ||
      !isReusable ||
      isUnconfirmed ||
      formatOf(resolved.path, replica.headers) !== format
    )
      return [];
    return (await this.#reader.read(resolved, this.#context.contentOf(replica)))?.blockers ?? [];
  }
}
