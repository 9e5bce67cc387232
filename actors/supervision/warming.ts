import type { World } from '../../protocol/core/ports/world.ts';
import { createWarmer } from '../replication/warming/warmer.ts';
import type { PopParts } from './parts.ts';
import type { ActorReferences } from './references.ts';

/** Connects the warmer to the other parts of its PoP. */
export function warmerOf({ replicator }: ActorReferences, parts: PopParts, { demand }: World) {
  const { self, network, storage, replication } = parts;
  const { sites } = parts.resources;
  return createWarmer({
    demand,
    replication,
    peers: network.peers,
    streams: network.streams,
    replicas: storage.replicas,
    utility: storage.utility,
    // Use `notify`, because a dropped message would leave the warmer waiting. It limits its replications itself.
    replicateWith: (order, fetch) =>
      new Promise((ended) => replicator.notify({ type: 'warm', order, fetch, ended })),
    sites: () => sites.all,
    warmedSite: (id) => {
      const site = sites.ofId(id);
      const isServed = site && network.audience.allowsSelf(site) && !network.isAvoided(self.pop);
      return isServed && site.warm !== false ? site : undefined;
    },
    audience: network.audience,
    isReconciled: () => storage.notices.reconciled,
  });
}
