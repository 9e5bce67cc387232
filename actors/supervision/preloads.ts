import type { World } from '../../protocol/core/ports/world.ts';
import { createReleases } from '../preload/preloads.ts';
import type { PopParts } from './parts.ts';
import type { References } from './references.ts';

/** Connects the actor for releases to the other parts of its PoP. */
export function releasesOf({ releases }: References, parts: PopParts, { demand, random }: World) {
  const { self, network, storage, resources, copying, releasing } = parts;
  return createReleases(releases, {
    ...releasing,
    demand,
    random,
    self,
    sites: resources.sites,
    streams: network.streams,
    peers: network.peers,
    audience: network.audience,
    kept: storage.replicas.catalogue.kept,
    bytesPerSecond: copying.bytesPerSecond,
    member: (pop) => network.certificateOf(pop),
    isReconciled: () => storage.notices.reconciled,
  });
}
