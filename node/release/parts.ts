import type { PopId, RegionId } from '../../protocol/ids.ts';
import type { Peers } from '../../protocol/ports/peers.ts';
import type { Streams } from '../../protocol/ports/streams.ts';
import type { World } from '../../protocol/ports/world.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { ListedFiles } from '../http/ahead/listed-files.ts';
import type { Pace } from '../http/fills/fill.ts';
import type { Puller } from '../replication/puller.ts';
import type { Store } from '../storage/storage.ts';

export interface Member {
  readonly pop: PopId;
  readonly name: string;
  readonly region: RegionId;
}

/** The parts of a PoP that releases use. */
export interface ReleaseParts extends Pick<World, 'clock' | 'demand' | 'random' | 'log'> {
  readonly self: Member;
  readonly sites: Sites;
  readonly store: Pick<Store, 'database' | 'replicas' | 'purges' | 'notices'>;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly puller: Pick<Puller, 'pull'>;
  readonly files: ListedFiles;
  /** Shares the bandwidth with all other copies. Never rejects. */
  readonly pace: Pace;
  readonly bytesPerSecond: number;
  /** Returns another PoP if it has a valid certificate. */
  member(pop: PopId): Member | undefined;
  /** Whether a PoP is drained or stopping. */
  isAvoided(pop: PopId): boolean;
}
