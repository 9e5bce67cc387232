import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Purgeable } from '../../../../protocol/purge/invalidation/scopes.ts';
import type { Resolved } from '../../admission/request.ts';
import type { Fields } from '../../semantics/fields.ts';
import { surrogateKeysOf } from '../../semantics/surrogate-keys.ts';

/** Describes a response to the purges of a child or its parent. `others` are the further PoPs that it has passed. */
export const purgeableOf = (
  { key, key16, site }: Pick<Resolved, 'key' | 'key16' | 'site'>,
  headers: Fields,
  others: readonly PopId[],
): Purgeable => ({
  key,
  key16,
  site: site.id,
  tags: surrogateKeysOf(headers),
  provenance: {
    sources: others.map((pop) => ({ pop, name: '' })),
    witnesses: [],
    acceptedAt: 0,
    signature: undefined,
  },
});
