import type { PlannerMember } from '../../forecasting/planner/messages.ts';
import type { PlannerOptions } from '../../forecasting/planner/planner.ts';
import type { PlannerThread } from '../../forecasting/planner/thread.ts';
import type { Charter, Site } from '../../protocol/cluster/charter/charter.ts';
import type { CharterTerms } from '../../protocol/cluster/charter/terms.ts';
import type { Decision } from '../../protocol/consensus/decision/decision.ts';
import type { ConsensusSetup } from '../../protocol/consensus/decision/participant.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import type { Gossip } from '../../protocol/core/ports/gossip.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Streams } from '../../protocol/core/ports/streams.ts';
import type { Replica, ReplicaSource } from '../../protocol/core/replica.ts';
import type { Capacities } from '../../protocol/demand/summary.ts';
import type { Location } from '../../protocol/placement/location.ts';
import type { AnnouncedFile, ReplicaUtility } from '../../protocol/placement/replica-utility.ts';
import type { ReplicationKind } from '../../protocol/placement/replication-accounts.ts';
import type { IssuedPurge } from '../../protocol/purge/invalidation/purge.ts';
import type { PurgeSet } from '../../protocol/purge/invalidation/purge-set.ts';
import type { Verify } from '../../protocol/purge/notices/notice.ts';
import type { TextRecords } from '../../protocol/routing/text-record.ts';
import type { Audience } from '../../protocol/sites/audience.ts';
import type { Names } from '../../protocol/sites/resources.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { OwnAnnouncement } from '../forecasts/announcer.ts';
import type { DemandTables } from '../forecasts/archive.ts';
import type { StoredListing } from '../forecasts/new-files.ts';
import type { NoticeStore } from '../invalidation/notice-store.ts';
import type { PurgeArchive } from '../invalidation/purge-archive.ts';
import type { WritePurgerDeps } from '../invalidation/write-purger.ts';
import type { OriginReply, WarmingSources } from '../replication/warming/warming.ts';
import type { RenewerDeps } from '../services/certificates/renewer.ts';
import type { WatcherPort } from '../services/indexes/watcher.ts';
import type { NameArchive } from '../services/names/name-archive.ts';
import type { PreloadsDeps } from '../services/preload/parts.ts';
import type { ReplicaStore } from '../services/storage/replicas.ts';
import type { PopAddresses } from '../steering/members.ts';
import type { Routing, RoutingPort } from '../steering/router.ts';
import type { ObservationBuffer } from '../summaries/observer.ts';

/** The parts of a PoP that exist before its actors start. */
export interface PopParts {
  /** This PoP, as its certificate describes it. */
  readonly self: PopAddresses;
  readonly charter: CharterSource;
  readonly network: PopNetwork;
  readonly storage: PopStorage;
  readonly resources: { readonly sites: Sites; readonly names: Names; readonly archive: NameArchive };
  readonly location: Location;
  readonly planning: Planning;
  readonly replication: ReplicationPort;
  /** Undefined if this PoP makes no requests of its own. */
  readonly watching: WatcherPort | undefined;
  readonly releasing: Releasing;
  readonly certifying: Certifying;
  readonly writing: WritePurgerDeps;
  readonly observations: ObservationBuffer;
  /** Returns the current load, storage space and bandwidth of this PoP. */
  capacities(): Capacities;
  /** Receives purges that have just taken effect, before they are acknowledged. */
  purged(purges: readonly IssuedPurge[]): void;
  readonly routing: { readonly port: RoutingPort; readonly current: Routing };
}

/** The charter, which may change while the PoP runs. */
export interface CharterSource {
  current(): Charter;
  terms(): CharterTerms;
}

export interface PopNetwork {
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly audience: Audience;
  readonly verify: Verify;
  /** Whether this PoP starts without peers. */
  readonly alone: boolean;
  /** Undefined without a valid certificate. */
  certificateOf(pop: PopId): PopAddresses | undefined;
  /** The other PoPs with a valid certificate, connected or not. */
  known(): readonly PopId[];
  /** The other PoPs that may be serving. Undefined if they are unknown, or if one of them has the key of this PoP. */
  serving(): readonly PopId[] | undefined;
  /** Whether a PoP is drained or stopping. */
  isAvoided(pop: PopId): boolean;
  /** Whether the release of a PoP speaks the needed protocols and reads the charter, as far as is known. */
  follows(pop: PopId): boolean;
}

export interface PopStorage extends DemandTables {
  readonly database: Database;
  readonly notices: NoticeStore;
  readonly purges: PurgeSet;
  readonly archive: PurgeArchive;
  readonly texts: TextRecords;
  readonly replicas: ReplicaStore;
  readonly utility: ReplicaUtility;
  readonly announcements: Table<OwnAnnouncement>;
  readonly newFiles: Table<StoredListing>;
}

export interface Planning {
  /** Memory for the demand history, bytes. */
  readonly historyBytes: number;
  start(options: PlannerOptions): PlannerThread;
  /** Parameters of the neural network; undefined until one has been trained. */
  neuralNetwork(): Float64Array | undefined;
  /** Undefined until the founders are known. */
  membership(): ConsensusMembership | undefined;
}

/** This PoP's part in consensus. */
export interface ConsensusMembership {
  readonly setup: Omit<ConsensusSetup, 'records'>;
  /** The join request, repeated until this PoP is a member. */
  readonly joining: Uint8Array | undefined;
  /** Signs a leave request that is valid for the heights `from` to `to`. */
  leave(from: number, to: number): Uint8Array;
  decided(decision: Decision): void;
}

/** How a resource is replicated. */
export interface ReplicationOptions {
  /** A row of the edge's table of purposes. Default: `copy`. */
  readonly purpose?: 'copy' | 'imminent' | 'part' | 'published' | 'sequence' | 'warming' | undefined;
  readonly source: ReplicaSource;
  /** Resolves when `bytes` more may be received. */
  readonly pace: (bytes: number) => Promise<void>;
  /** Number of bytes to store from the start of a sliced file. By default, only its head is stored. */
  readonly bytes?: number;
  /** See `PublishedFile.hash`. */
  readonly hash?: string | undefined;
  /** See `Part.fields`. */
  readonly fields?: Replica['headers'] | undefined;
  /** Default: the scheme of the announcement, or else that of most clients. */
  readonly isHttps?: boolean;
  /** The headers to repeat. Default: the usual ones of the site's clients. */
  readonly clientHeaders?: Replica['clientHeaders'];
  /** The variant to fetch, in place of `fields`. */
  readonly variant?: string;
  /** Called for each response that the origin sends to this PoP. */
  readonly responded?: (reply: OriginReply) => void;
  /** Whether an operator has named the resource, so that it is requested whatever its last response was. */
  readonly isAnnounced?: boolean;
  /** Whether the parts of a page follow it, because the slowest of them decides how long its first visitor waits. */
  readonly withParts?: boolean;
  /** Whether the origin must not be asked, unless a client's request has collapsed into this fetch. */
  readonly isPeersOnly?: boolean;
  /** Whether only the parent or the origin is asked, because a holder sends any variant that it has. */
  readonly skipsPeers?: boolean;
  /** Whether only this PoP knows the URL, so that it asks no other PoP to fetch it. */
  readonly isLocal?: boolean | undefined;
}

export interface ReplicationPort extends WarmingSources {
  readonly bytesPerSecond: number;
  /** If not, only announced files are replicated. */
  readonly makesBackgroundRequests: boolean;
  /** Replicates a resource into the store. Returns `undefined` unless its response can be reused. */
  copy(
    site: Site,
    name: Pick<Replica, 'key' | 'key16'>,
    options: ReplicationOptions,
  ): Promise<Replica | undefined>;
  /** Whether a key names a slice that the running download of a client will bring. Replicating it would transfer it twice. */
  isComing(site: Site, key: Replica['key']): Promise<boolean>;
  /** Calls `order` with the announcements and the starts of their films, and again when more of these are known. */
  announced(announced: readonly AnnouncedFile[], order: (files: readonly AnnouncedFile[]) => void): void;
  /** Reports a finished replication. The size of the replica includes its slices. */
  copied?(kind: ReplicationKind, replica: Replica): void;
  /** Whether other PoPs could serve a replica to their clients. */
  isShareable(replica: Replica): boolean;
}

export type Releasing = Pick<PreloadsDeps, 'tables' | 'downloads' | 'started'>;

export type Certifying = Omit<RenewerDeps, 'name' | 'streams' | 'peers' | 'charter'>;

/** All PoPs with a valid certificate, this one included. */
export const membersOf = ({ self, network }: Pick<PopParts, 'self' | 'network'>): PlannerMember[] =>
  [self, ...network.known().flatMap((pop) => network.certificateOf(pop) ?? [])].map(
    ({ pop, name, region }) => ({ id: pop, name, region }),
  );
