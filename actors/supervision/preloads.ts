import type { World } from '../../protocol/core/ports/world.ts';
import { createPreloads } from '../services/preload/preloads.ts';
import type { PopParts } from './parts.ts';
import type { ActorReferences } from './references.ts';

/** Connects the actor for preloads to the other parts of its PoP. */
export function preloadsOf({ releases: preloads }: ActorReferences, parts: PopParts, { demand }: World) {
  const { self, network, storage, resources, replication, releasing } = parts;
  return createPreloads(preloads, {
    ...releasing,
    demand,
    self,
    sites: resources.sites,
    streams: network.streams,
    peers: network.peers,
    audience: network.audience,
    kept: storage.replicas.catalogue.kept,
    bytesPerSecond: replication.bytesPerSecond,
    member: (pop) => network.certificateOf(pop),
    isReconciled: () => storage.notices.reconciled,
  });
}
