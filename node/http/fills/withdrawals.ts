import { isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { commonVariant, type Replica } from '../../../protocol/core/replica.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import type { OriginHead } from '../origins/origin.ts';

/** Statuses that tell what has become of a resource. Others concern one request, or the state of the origin. */
const CONCLUSIVE = new Set([200, 204, 301, 302, 303, 307, 308, 401, 402, 403, 404, 410, 451]);
/** A purge of one URL. It is soft unless `isReplaced` is set. */
export const ONE_URL = {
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
 * This PoP drops all variants except `successor`, and a soft purge ends their stale use at the other holders. A particular
 * response goes alone, but a refusal also applies to the common one, which its client would select next. Never rejects.
 */
export async function withdrawExpired(
  context: EdgeContext,
  resolved: Resolved,
  stored: StoredResponse | undefined,
  response: OriginHead,
  successor?: Replica,
): Promise<void> {
  const { index, demand, written, cluster } = context.deps;
  // Treat a 206 that forbids storing as a 200, because a large file is revalidated with a range.
  const status =
    response.status === 206 && context.policyOfWhole(resolved, response).refusal ? 200 : response.status;
  if (!stored || !CONCLUSIVE.has(status) || stored.fresh(demand.now())) return;
  const { site, key, key16, variant } = stored.replica;
  const isAlone = stored.isParticular || isRefusal(stored.status);
  if (!isAlone && cluster) void written?.([{ site, key, key16, ...ONE_URL }]);
  const held = (await index.load(key16)).filter((one) => one.variant !== successor?.variant);
  const common =
    stored.isParticular && isRefusal(status) && held.find((one) => one.variant === commonVariant(variant));
  await Promise.all([
    ...held.filter((one) => !isAlone || one.variant === variant).map((one) => index.drop(key16, one.variant)),
    common && withdrawExpired(context, resolved, context.stored(common), response, successor),
  ]);
}

/** Whether a response has been withdrawn, or replaced by a newer one than that of a `late` fetch, which must not undo this. */
export async function isSuperseded(
  { deps }: EdgeContext,
  { replica }: StoredResponse,
  late: Fetched,
): Promise<boolean> {
  const held = await deps.index.load(replica.key16);
  return !held.some((one) => one.variant === replica.variant && one.requestedAt <= late.requestedAt);
}
