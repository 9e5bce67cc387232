import type { NameArchive } from '../../actors/services/names/name-archive.ts';
import type { ObservationBuffer } from '../../actors/summaries/observer.ts';
import type { WaitLedger } from '../../protocol/admin/advice/ledger.ts';
import type { Geography } from '../../protocol/cluster/charter/geography.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Gossip } from '../../protocol/core/ports/gossip.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Streams } from '../../protocol/core/ports/streams.ts';
import type { Transfers } from '../../protocol/core/ports/transfers.ts';
import type { Location } from '../../protocol/placement/location.ts';
import type { Estimates } from '../../protocol/placement/replica-utility.ts';
import type { Drains } from '../../protocol/routing/drains.ts';
import type { Audience } from '../../protocol/sites/audience.ts';
import type { Names } from '../../protocol/sites/resources.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { ClusterDocuments } from '../cluster/documents.ts';
import type { Network } from '../p2p/network/network.ts';
import type { Store } from '../storage/storage.ts';
import type { Capacity } from './capacity.ts';
import type { Gains } from './gains.ts';
import type { OwnRouting } from './routing.ts';
import type { Traffic } from './traffic.ts';

/** The parts of a PoP on which its edge and its actors are built. */
export interface PopBase extends Estimates {
  /** Charter, founders and revocations, as they change while the PoP runs. */
  readonly operator: ClusterDocuments;
  readonly sites: Sites;
  readonly geography: Geography;
  readonly names: Names;
  readonly nameArchive: NameArchive;
  readonly store: Store;
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly network: Network | undefined;
  readonly transfers: Transfers;
  readonly drains: Drains;
  readonly audience: Audience;
  readonly location: Location;
  readonly routing: OwnRouting;
  readonly capacity: Capacity;
  readonly observations: ObservationBuffer;
  readonly traffic: Traffic;
  readonly gains: Gains;
  readonly waits: WaitLedger;
  nameOf(pop: PopId): string | undefined;
}
