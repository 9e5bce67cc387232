import type { Actors } from '../../../actors/supervision/actors.ts';
import type { GainLedger } from '../../../protocol/admin/monitoring/gain-ledger.ts';
import type { Gossip } from '../../../protocol/core/ports/gossip.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { RoutingTable } from '../../../protocol/routing/table.ts';
import type { Audience } from '../../../protocol/sites/audience.ts';
import type { ClusterDocuments } from '../../cluster/documents.ts';
import type { Identity } from '../../cluster/identity.ts';
import type { Edge } from '../../http/edge.ts';
import type { Network } from '../../p2p/network/network.ts';
import type { Puller } from '../../p2p/replication/puller.ts';
import type { MetricsRegistry } from '../../platform/metrics.ts';
import type { Store } from '../../storage/storage.ts';
import type { EventHub } from '../rpc/events.ts';
import type { MethodNeeds, Result } from '../rpc/methods/methods.ts';
import type { Naming } from '../rpc/results/names.ts';
import type { Clocks } from './clocks.ts';
import type { Incidents } from './incidents.ts';
import type { Measurements } from './measurements.ts';
import type { SiteFailures } from './site-failures.ts';

/** The parts of the daemon that the monitor reads. Each of its files picks the ones that it needs. */
export interface MonitorParts
  extends World,
    Naming,
    Pick<MethodNeeds, 'census' | 'drains' | 'purgeLog' | 'releases'> {
  readonly actors: Actors;
  readonly audience: Audience;
  readonly capacity: { readonly busy: number };
  readonly routing: { readonly meter: { readonly load: number } };
  readonly clocks: Pick<Clocks, 'reported'>;
  readonly edge: Pick<
    Edge,
    'checks' | 'core' | 'listeners' | 'parse' | 'premieres' | 'refresher' | 'replication' | 'responses'
  >;
  readonly events: EventHub;
  readonly failures: SiteFailures;
  readonly gains: { readonly ledger: GainLedger };
  readonly gossip: Gossip;
  readonly identity: Identity;
  readonly incidents: Pick<Incidents, 'sample'>;
  readonly measurements: Pick<Measurements, 'latest' | 'take'>;
  readonly metrics: MetricsRegistry;
  readonly network: Network | undefined;
  readonly operator: ClusterDocuments;
  readonly peers: Peers;
  readonly puller: Pick<Puller, 'progress'>;
  readonly store: Store;
  readonly streams: Streams;
  readonly traffic: Readonly<Record<'mirroredHits' | 'savedMs' | 'plainOriginBytes', number>>;
  status(): Promise<Result<'status'>>;
  table(): RoutingTable;
}

/** Converts demand time to real time, Unix ms. */
export const realTime = ({ demand }: Pick<World, 'demand'>, at: number): number =>
  Math.round((at - demand.at(0)) / demand.speed);
