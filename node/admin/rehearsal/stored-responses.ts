import type { ReplicaStore } from '../../../actors/services/storage/replicas.ts';
import { requestFor } from '../../../protocol/admin/rehearsal/derived-requests.ts';
import type { Play } from '../../../protocol/admin/rehearsal/known-urls.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { plainReplica } from '../../../protocol/replication/catalogue/held-replica.ts';
import type { Trust } from '../../../protocol/replication/provenance/trust.ts';
import { alwaysActs } from '../../../protocol/sites/actions.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { isCanonicalKey, isSigned } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import { isShadowKey } from '../../../protocol/sites/shadow-rules.ts';
import type { StoredResponse } from '../../http/cache/stored-response.ts';
import { fieldsSelecting } from '../../http/fills/requests.ts';
import { unpackClientHeaders } from '../../http/semantics/client-headers.ts';
import { isHttpsVariant } from '../../http/semantics/vary.ts';

/** Number of responses that are taken from memory, and from the disk, and the time for the latter, real ms. */
const TAKEN_MAX = 2_000;
const READ_MS = 500;

export interface StoreSample {
  readonly bySite: ReadonlyMap<string, readonly Replica[]>;
  /** Number of stored responses for which each one stands. */
  readonly weight: number;
}

/** Returns all responses of a small store. Of a large one, it returns some that are in use, and the oldest. */
export async function sampleStore(store: ReplicaStore, clock: Clock): Promise<StoreSample> {
  const { catalogue } = store;
  const taken = new Map<string, Replica>();
  const step = Math.ceil(catalogue.inventory.size / TAKEN_MAX);
  for (const [at, held] of [...catalogue.inventory].entries()) if (at % step === 0) taken.set(held.id, held);
  let left = TAKEN_MAX;
  const read = async () => {
    for await (const { replica } of store.scan()) {
      if (left-- <= 0) break;
      taken.set(replica.id, { ...plainReplica(replica), body: undefined });
    }
  };
  // A failing disk must not prevent a change.
  await atMost(
    clock,
    READ_MS,
    read().catch(() => undefined),
  );
  left = 0;
  const whole = [...taken.values()].filter(({ key }) => !sliceOf(key) && !isShadowKey(key));
  return {
    bySite: Map.groupBy(whole, ({ site }) => site),
    weight: Math.max(1, store.usage().replicas / Math.max(1, taken.size)),
  };
}

/** Whether a version of a site would serve a response without fetching it again. A rule that responds needs no origin. */
export function isInUse({ replica, fitsRules }: StoredResponse, site: Site, trust: Trust): boolean {
  const { key, key16 } = replica;
  return (
    fitsRules &&
    trust.accepts(replica) &&
    !trust.periods.isSetAside(replica) &&
    key16Of(key, site.secret) === key16 &&
    isCanonicalKey(key, keyingOf(site)) &&
    !alwaysActs({ ...effectiveRulesOfKey(site, key), responders: [] }, key)
  );
}

/** Returns the request for a stored response, if any client may have that. The store knows URLs also after a restart. */
export function playOf({ replica, isReusable, status }: StoredResponse): Play | undefined {
  const { key, variant, clientHeaders = '' } = replica;
  if (!isReusable || isSigned(key)) return undefined;
  const repeated = unpackClientHeaders(clientHeaders);
  const slash = key.indexOf('/');
  const { derived: _, ...request } = requestFor(
    key.slice(0, slash),
    key.slice(slash),
    isHttpsVariant(variant),
  );
  const raw = (fieldsSelecting(variant, repeated) ?? repeated).flat();
  return { ...request, raw, status, isCacheable: true, isShareable: true };
}
