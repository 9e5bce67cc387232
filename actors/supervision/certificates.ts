import { createRenewer } from '../services/certificates/renewer.ts';
import type { PopParts } from './parts.ts';

/** Connects the renewer of certificates to the other parts of its PoP. */
export const ownerOf = ({ self, charter, network, certifying }: PopParts) =>
  createRenewer({
    ...certifying,
    name: self.name,
    streams: network.streams,
    peers: network.peers,
    charter: () => charter.current(),
  });
