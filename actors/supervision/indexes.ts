import { createWatcher } from '../services/indexes/watcher.ts';
import type { PopParts } from './parts.ts';

/** Connects the watcher of indexes to the other parts of its PoP. */
export const watcherOf = ({ network, resources, watching }: PopParts) =>
  createWatcher(
    {
      sites: resources.sites,
      streams: network.streams,
      peers: network.peers,
      isAlone: network.alone,
      audience: network.audience,
    },
    watching,
  );
