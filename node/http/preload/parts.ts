import type { PreloadPop } from '../../../actors/services/preload/parts.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import type { Puller } from '../../p2p/replication/puller.ts';
import type { Store } from '../../storage/storage.ts';
import type { Pace } from '../fills/fill.ts';
import type { ListedFiles } from '../prefetch/listed-files.ts';
import type { Loading } from './loading.ts';

/** The parts of a PoP that the downloads and the commands of preloads use. */
export interface PreloadParts extends Pick<World, 'clock' | 'demand' | 'random'> {
  readonly self: PreloadPop;
  readonly sites: Sites;
  readonly store: Pick<Store, 'replicas' | 'purges'>;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly puller: Pick<Puller, 'pull'>;
  readonly files: ListedFiles;
  /** Shares the bandwidth with all other replication. Never rejects. */
  readonly pace: Pace;
  readonly loading: Loading;
}
