import type { PresageError } from '../../protocol/core/errors.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { fileOfHead } from '../../protocol/core/slices.ts';
import type { Announcement } from '../../protocol/demand/announcement.ts';
import { CANCELLATION_PROTOCOL } from '../../protocol/demand/announcement.ts';
import { type Flow, mergeFlows } from '../../protocol/demand/flows.ts';
import { HANDOVER_MS } from '../../protocol/routing/steering.ts';
import { createAnnouncer } from '../forecasts/announcer.ts';
import { createWritePurger } from '../invalidation/write-purger.ts';
import type { ActorSystem } from '../kernel/system.ts';
import { createRouter } from '../steering/router.ts';
import { ownerOf } from './certificates.ts';
import { superviseDemand } from './demand.ts';
import { watcherOf } from './indexes.ts';
import { INTENSITY } from './intensity.ts';
import { locationSharderOf } from './location.ts';
import { newFilesOf } from './new-files.ts';
import { membersOf, type PopParts } from './parts.ts';
import { preloadsOf } from './preloads.ts';
import { type ActorReferences, createReferences } from './references.ts';
import { sequencePredictorOf } from './sequences.ts';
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
    system.run(actors.writePurger, createWritePurger(parts.writing)),
    superviseDemand(system, actors, parts, world),
    system.run(actors.router, routerOf(actors, parts)),
    system.run(actors.locationSharder, locationSharderOf(parts, world)),
    system.run(actors.sequencePredictor, sequencePredictorOf(actors, parts)),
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

function routerOf({ warmer, forecaster }: ActorReferences, parts: PopParts) {
  const { self, charter, network, storage } = parts;
  return createRouter({
    ...parts.routing.port,
    gossip: network.gossip,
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
    warm: (handover) =>
      warmer
        .ask<void>((reply) => ({ type: 'handover', handover, reply }), HANDOVER_MS)
        .catch(() => undefined),
    measured: (flows) => void forecaster.tell({ type: 'traffic', flows }),
  });
}

/** Longest wait until a cancelled announcement is deleted from the disk, real ms. */
const CANCEL_MS = 3_000;

function announcerOf({ announcer, replicator, router }: ActorReferences, parts: PopParts, { demand }: World) {
  const { self, network, storage, resources } = parts;
  network.streams.handle(CANCELLATION_PROTOCOL, async (from, key16) => {
    const name = resources.names.get(key16);
    if (name && !network.audience.allows(name.site, from)) return false;
    return announcer.ask<boolean>((reply) => ({ type: 'cancel', key16, reply }), CANCEL_MS);
  });
  return createAnnouncer({
    self: self.pop,
    gossip: network.gossip,
    demand,
    names: resources.names,
    table: storage.announcements,
    popsFor: (region) => {
      const { upcoming } = parts.routing.current;
      if (region !== undefined && region !== self.region)
        return (
          upcoming.find((flow) => flow.region === region && flow.shares.some(([pop]) => pop === self.pop))
            ?.shares.length ?? 0
        );
      return membersOf(parts).filter((member) => region === undefined || member.region === region).length;
    },
    due: (own) => {
      const flows = mergeFlows(own.flatMap((one) => announcedFlows(one, parts, demand.speed)));
      router.tell({ type: 'announced', flows: [...flows.values()] });
    },
    announced: (list) =>
      parts.replication.announced(
        list,
        (announced) => void replicator.tell({ type: 'announced', announced }),
      ),
  });
}

/** Returns the mean traffic in the first hour of an event. Without a bandwidth, its bytes are known once a PoP has the file. */
function announcedFlows(
  { key16, expect, region, bandwidth }: Announcement,
  { charter, resources, storage }: PopParts,
  speed: number,
): Flow[] {
  const site = resources.names.get(key16)?.site;
  if (site === undefined) return [];
  const regions = region === undefined ? charter.current().regions : [region];
  const [replica] = storage.replicas.get(key16) ?? [];
  const size = replica ? (fileOfHead(replica) ?? replica).size : (storage.replicas.sizeAtHolders(key16) ?? 0);
  const requests = (expect * speed) / 3_600 / regions.length;
  const bytes = bandwidth === undefined ? requests * size : bandwidth / regions.length;
  return regions.map((one) => ({ site, region: one, requests, bytes }));
}
