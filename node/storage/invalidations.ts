import type { Invalidations } from '../../protocol/core/replica.ts';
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
  scopesOf: (replica) =>
    (replica instanceof HeldReplica && replica.handle.site === purges.hashesOf(replica.site)
      ? replica.handle
      : purges.handle(replica)
    ).scopes,
  watch(listener, changed = listener) {
    catalogue.onChange = changed;
    purges.onApply = ({ kind, scope }) => listener(kind === 'prefix' ? undefined : scope);
    trust.onUpdate = listener;
    notices.onPartition = listener;
  },
});
