import type { PresageError } from '../../protocol/core/errors.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { ActorSystem } from '../kernel/system.ts';
import { createAnnouncer } from '../placement/announcer.ts';
import { createRouter } from '../routing/router.ts';
import { ownerOf } from './certificates.ts';
import { superviseDemand } from './demand.ts';
import { watcherOf } from './indexes.ts';
import { INTENSITY } from './intensity.ts';
import { dividerOf } from './location.ts';
import { newFilesOf } from './new-files.ts';
import { membersOf, type PopParts } from './parts.ts';
import { preloadsOf } from './preloads.ts';
import { type ActorReferences, createReferences } from './references.ts';
import { trackerOf } from './sequences.ts';
import { superviseStorage } from './storage.ts';

/** The running actors. */
export interface Actors extends ActorReferences {
  readonly system: ActorSystem;
  stop(): Promise<void>;
}

const STOP_DEADLINE_MS = 5_000;

/** Starts the actors of a PoP. Calls `failed` if the root supervisor reaches its restart limit. */
export async function startActors(
  system: ActorSystem,
  world: World,
  parts: PopParts,
  failed: (error: PresageError) => void,
): Promise<Actors> {
  const actors = createReferences(system);
  const tree = system.group('pop', 'one-for-one', INTENSITY, [
    superviseStorage(system, actors, parts, world),
    superviseDemand(system, actors, parts, world),
    system.run(actors.router, routerOf(parts)),
    system.run(actors.divider, dividerOf(parts, world)),
    system.run(actors.tracker, trackerOf(actors, parts)),
    system.run(actors.announcer, announcerOf(actors, parts, world)),
    system.run(actors.newFiles, newFilesOf(actors, parts, world)),
    system.run(actors.watcher, watcherOf(parts)),
    system.run(actors.certificates, ownerOf(parts)),
    // Preloads start last, because their downloads reach the other actors through the edge.
    system.run(actors.releases, preloadsOf(actors, parts, world)),
  ]);
  await system.start(tree, failed);
  return { ...actors, system, stop: () => system.stop(STOP_DEADLINE_MS) };
}

function routerOf(parts: PopParts) {
  const { self, charter, network, storage } = parts;
  return createRouter({
    self,
    peers: network.peers,
    charter: () => charter.current(),
    certificateOf: (pop) => network.certificateOf(pop),
    isAvoided: (pop) => network.isAvoided(pop),
    follows: (pop) => network.follows(pop),
    holders: (key16) => {
      const others = storage.replicas.holders(key16, network.peers.connected());
      return storage.replicas.catalogue.has(key16) ? [self.pop, ...others] : others;
    },
    publish: (table) => parts.publish(table),
  });
}

function announcerOf({ replicator }: ActorReferences, parts: PopParts, { demand }: World) {
  const { self, network, storage, resources } = parts;
  return createAnnouncer({
    self: self.pop,
    gossip: network.gossip,
    demand,
    names: resources.names,
    table: storage.announcements,
    popsFor: (region) => {
      if (region !== undefined && region !== self.region) return 0;
      return membersOf(parts).filter((member) => region === undefined || member.region === region).length;
    },
    announced: (announced) => void replicator.tell({ type: 'announced', announced }),
  });
}
