import { isRefusal } from '../../../protocol/core/origin-statuses.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';

/** Statuses that tell what has become of a resource. Others concern one request, or the state of the origin. */
const CONCLUSIVE = new Set([200, 204, 301, 302, 303, 307, 308, 401, 403, 404, 410, 451]);
/** A soft purge of one URL. */
const SOFT = {
  views: [],
  isReplaced: false,
  isCreated: false,
  namesHash: false,
  isPosted: false,
  isFolder: false,
};

/**
 * Withdraws an expired response after the origin has sent one that cannot take its place. Otherwise a page that was
 * deleted or made private would still be served while it is revalidated, and would return whenever the origin fails.
 *
 * A particular response goes alone. With any other, this PoP drops all variants except `successor`, and a soft purge ends
 * their stale use at the other holders. Never rejects.
 */
export async function withdrawExpired(
  { deps: { index, demand, written, cluster } }: EdgeContext,
  stored: StoredResponse | undefined,
  status: number,
  successor?: Replica,
): Promise<void> {
  if (!stored || !CONCLUSIVE.has(status) || stored.fresh(demand.now())) return;
  const { site, key, key16, variant } = stored.replica;
  const isAlone = stored.isParticular || isRefusal(stored.status);
  if (!isAlone && cluster) void written?.([{ site, key, key16, ...SOFT }]);
  const variants = isAlone ? [variant] : (await index.load(key16)).map((replica) => replica.variant);
  await Promise.all(
    variants.filter((one) => one !== successor?.variant).map((one) => index.drop(key16, one)),
  );
}
