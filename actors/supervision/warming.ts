import type { World } from '../../protocol/core/ports/world.ts';
import { createWarmer } from '../placement/warmer.ts';
import type { PopParts } from './parts.ts';
import type { References } from './references.ts';

/** Connects the warmer to the other parts of its PoP. */
export function warmerOf({ copier }: References, parts: PopParts, { demand }: World) {
  const { self, network, storage, copying } = parts;
  const { sites } = parts.resources;
  return createWarmer({
    demand,
    copying,
    peers: network.peers,
    streams: network.streams,
    replicas: storage.replicas,
    worth: storage.worth,
    // The warmer limits its copies in progress, and waits for each of them.
    copyWith: (order, fetch) => new Promise((ended) => copier.notify({ type: 'warm', order, fetch, ended })),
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
