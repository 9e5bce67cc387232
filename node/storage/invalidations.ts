import type { Invalidations } from '../../protocol/purge/invalidation/scopes.ts';
import { HeldReplica } from '../../protocol/replication/catalogue/held-replica.ts';
import type { Store } from './storage.ts';

type Parts = Pick<Store, 'replicas' | 'purges' | 'trust' | 'notices'>;

/** Watches every input of `ReplicaValidity`. A new charter counts as an update of the trust. */
export const invalidationsOf = ({
  replicas: { catalogue },
  purges,
  trust,
  notices,
}: Parts): Invalidations => ({
  handleOf: (replica) =>
    replica instanceof HeldReplica && replica.handle.site === purges.hashesOf(replica.site)
      ? replica.handle
      : purges.handle(replica),
  watch(purged, changed) {
    catalogue.onChange = changed;
    purges.onApply = purged;
    trust.onUpdate = purged;
    notices.onPartition = purged;
  },
});
