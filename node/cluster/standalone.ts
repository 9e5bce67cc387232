import { createHash } from 'node:crypto';
import type { Charter } from '../../protocol/charter/charter.ts';
import { COMMITTEE_SIZE } from '../../protocol/charter/terms.ts';
import { PresageError } from '../../protocol/errors.ts';
import type { PopId, RegionId, SiteId } from '../../protocol/ids.ts';
import type { Gossip } from '../../protocol/ports/gossip.ts';
import type { Peers } from '../../protocol/ports/peers.ts';
import type { Streams } from '../../protocol/ports/streams.ts';
import type { Transfers } from '../../protocol/ports/transfers.ts';

/** Planning horizon of a standalone PoP, demand ms. */
const HORIZON_MS = 7_200_000;

/**
 * Returns the charter of a standalone PoP: one region and, if an origin is set, one site for all host names. The site's
 * secret is derived from the PoP's key, so that key16s survive a restart.
 */
export function standaloneCharter(options: {
  readonly region: string;
  readonly origin: string | undefined;
  /** Default: true. */
  readonly prefetch?: boolean;
  readonly httpsRedirect?: boolean;
  readonly clientAddress?: boolean;
  readonly shareCookies?: boolean;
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
              prefetch: options.prefetch ?? true,
              httpsRedirect: options.httpsRedirect ?? false,
              cutOff: 'serve-stale',
              ...(options.clientAddress === false && { clientAddress: false }),
              ...(options.shareCookies && { shareCookies: true }),
            },
          ],
  };
}

/** Returns network ports without peers, so that a standalone PoP runs the usual actors without loading libp2p. */
export function standaloneNetwork(self: PopId): {
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly transfers: Transfers;
} {
  const refuse = () => {
    throw new PresageError('PEER_UNKNOWN', 'a standalone PoP has no peers');
  };
  return {
    gossip: { publish: async () => undefined, subscribe: () => undefined },
    streams: { call: async () => refuse(), speaks: () => false, handle: () => undefined },
    transfers: {
      permit: refuse,
      fetch: async () => refuse(),
      problem: () => undefined,
      receivers: async () => 0,
    },
    peers: { self, connected: () => [], roundTripMs: () => undefined, watch: () => () => undefined },
  };
}
