import type { SiteId } from '../../../protocol/core/ids.ts';
import type { CountedRequest } from '../admission/request.ts';
import type { Served } from '../cache/observation.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { isRegistryManifest } from '../semantics/named-content.ts';

/** Maximum number of saved pulls per site. Those of last week do not help against today's limit. */
const SAVED_MAX = 32;

/** Returns the limit of pulls that a registry states, or what remains of it. NaN if it counts none. */
export const statedPulls = (headers: Fields, what: 'limit' | 'remaining'): number =>
  Number.parseInt(firstOf(headers, `ratelimit-${what}`) ?? firstOf(headers, `x-ratelimit-${what}`) ?? '', 10);

/** Pays for the pulls that no client has asked for with those that this PoP has saved its clients. */
export class PullBudget {
  readonly #saved = new Map<SiteId, number>();

  served({ request, resolved }: CountedRequest, { status, source: { kind }, count = 1 }: Served): void {
    if (!isRegistryManifest(resolved) || request.method !== 'GET' || status !== 200) return;
    if (kind !== 'hit' && kind !== 'revalidated' && kind !== 'peer') return;
    const { id } = resolved.site;
    this.#saved.set(id, Math.min(SAVED_MAX, (this.#saved.get(id) ?? 0) + count));
  }

  /** Whether to pull the manifest with this response to HEAD. The second half of a limit is left to clients. */
  spend(site: SiteId, headers: Fields): boolean {
    const [limit, remaining] = [statedPulls(headers, 'limit'), statedPulls(headers, 'remaining')];
    if (Number.isNaN(limit) && Number.isNaN(remaining)) return true;
    const saved = this.#saved.get(site) ?? 0;
    if (saved === 0 || remaining <= limit / 2) return false;
    this.#saved.set(site, saved - 1);
    return true;
  }
}
