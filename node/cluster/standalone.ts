import { createHash } from 'node:crypto';
import type { Charter } from '../../protocol/charter/charter.ts';
import { COMMITTEE_SIZE } from '../../protocol/charter/terms.ts';
import { PresageError } from '../../protocol/errors.ts';
import type { PopId, RegionId, SiteId } from '../../protocol/ids.ts';
import type { Gossip } from '../../protocol/ports/gossip.ts';
import type { Peers } from '../../protocol/ports/peers.ts';
import type { Streams } from '../../protocol/ports/streams.ts';
import type { Transfers } from '../../protocol/ports/transfers.ts';

/** Horizon that a PoP alone plans for, demand ms. */
const HORIZON_MS = 7_200_000;

/**
 * The charter of a cluster of one: a single region and, where an origin is configured, a single site that answers
 * for every host name. The site's secret follows from the PoP's own key, so that key16s survive a restart.
 */
export function standaloneCharter(options: {
  readonly region: string;
  readonly origin: string | undefined;
  readonly epochMs: number;
  readonly key: Uint8Array;
}): Charter {
  const region = options.region as RegionId;
  const secret = createHash('sha256').update('presage/lone-site/1\0').update(options.key).digest();
  return {
    version: 0,
    cluster: 'lone',
    epochMs: options.epochMs,
    horizonMs: HORIZON_MS,
    committee: COMMITTEE_SIZE,
    regions: [region],
    distances: {},
    networks: [],
    countries: {},
    defaultRegion: region,
    sites:
      options.origin === undefined
        ? []
        : [
            {
              id: 'default' as SiteId,
              hosts: ['*'],
              origin: options.origin,
              secret: new Uint8Array(secret),
              normalise: { dropParameters: [], sortParameters: false, ignoreQuery: false },
              allow: ['*'],
              private: false,
              shield: 'off',
              cutOff: 'serve-stale',
            },
          ],
  };
}

/**
 * The network of a cluster of one: nobody hears, nobody answers. It lets a PoP without a certificate run the same
 * actors as any other, without loading libp2p.
 */
export function standaloneNetwork(self: PopId): {
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly transfers: Transfers;
} {
  const refuse = () => {
    throw new PresageError('PEER_UNKNOWN', 'this PoP is alone');
  };
  return {
    gossip: { publish: async () => undefined, subscribe: () => undefined },
    streams: { call: async () => refuse(), handle: () => undefined },
    transfers: { permit: refuse, fetch: async () => refuse(), problem: () => undefined },
    peers: { self, connected: () => [], roundTripMs: () => undefined, watch: () => () => undefined },
  };
}
