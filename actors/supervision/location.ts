import type { World } from '../../protocol/core/ports/world.ts';
import { createLocationSharder } from '../replication/location-sharder.ts';
import type { PopParts } from './parts.ts';

/** Round trip above which a PoP cannot be in this place, whatever it says, ms. Busy neighbors stay below it. */
const ROUND_TRIP_MAX_MS = 50;

/** Connects the location sharder to the other parts of its PoP. */
export function locationSharderOf(
  { location, network, storage, resources, replication }: PopParts,
  { demand }: World,
) {
  const { peers, streams, audience } = network;
  const { replicas, utility } = storage;
  location.divides = (id, pop) => {
    const site = resources.sites.ofId(id);
    // Do not divide a site with `verify`: the origin or a second PoP would have to confirm each file from a sibling.
    const isTrusting = site !== undefined && (site.verify ?? 'none') === 'none';
    return isTrusting && audience.allowsSelf(site) && audience.allows(site, pop);
  };
  return createLocationSharder({
    location,
    utility,
    peers,
    streams,
    demand,
    isFit: (pop) =>
      !network.isAvoided(pop) &&
      network.follows(pop) &&
      (peers.roundTripMs(pop, 'without-stalls') ?? 0) <= ROUND_TRIP_MAX_MS,
    isStored: (key16) => replicas.catalogue.has(key16),
    isHeldBy: (key16, pop) => replicas.holders(key16, [pop]).length > 0,
    isShareable: replication.isShareable,
    pull: (key16, holder) => replication.pull({ key16, source: 'client' }, [holder]),
  });
}
