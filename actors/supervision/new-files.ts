import { key16Of } from '../../protocol/core/ids.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { sliceOf } from '../../protocol/core/slices.ts';
import { familyOf, type Listing } from '../../protocol/demand/publication.ts';
import type { NewFile } from '../../protocol/placement/families.ts';
import { STORED_KEY_MAX } from '../../protocol/sites/key.ts';
import { createNewFiles } from '../forecasts/new-files.ts';
import { learnName } from '../services/names/name-finder.ts';
import type { PopParts } from './parts.ts';
import type { ActorReferences } from './references.ts';

/** Connects the actor for new files to the other parts of its PoP. */
export function newFilesOf({ replicator }: ActorReferences, parts: PopParts, { demand }: World) {
  const { network, storage } = parts;
  return createNewFiles({
    demand,
    streams: network.streams,
    peers: network.peers,
    table: storage.newFiles,
    learned: storage.learned,
    families: storage.utility.families,
    resolve: (listing) => newFileOf(parts, listing),
    audience: network.audience,
    added: () => replicator.notify({ type: 'published' }),
  });
}

function newFileOf(parts: PopParts, listing: Listing): NewFile | undefined {
  const { index, key, at, size = 0, predecessor, fields = [] } = listing;
  const site = parts.resources.sites.ofKey(index);
  if (!site || Math.max(index.length, key.length) > STORED_KEY_MAX || sliceOf(key)) return undefined;
  const key16 = key16Of(key, site.secret);
  if (learnName(parts.resources, parts.network.audience, key16, key)?.site !== site.id) return undefined;
  return {
    key16,
    key,
    site: site.id,
    index,
    family: familyOf(index, site.secret),
    at: at / 1_000,
    size: Math.max(0, size) || 0,
    hash: listing.hash,
    predecessor: predecessor && key16Of(predecessor, site.secret),
    fields,
  };
}
