import type { ConsensusActorMessage } from '../consensus/consensus.ts';
import type { AnnouncerMessage } from '../forecasts/announcer.ts';
import type { ForecasterMessage } from '../forecasts/forecaster.ts';
import type { NewFilesMessage } from '../forecasts/new-files.ts';
import type { SequencePredictorMessage } from '../forecasts/sequence-predictor.ts';
import type { WritePurgerMessage } from '../invalidation/client-writes.ts';
import type { NoticesMessage } from '../invalidation/notices.ts';
import type { ActorSystem } from '../kernel/system.ts';
import type { CatalogueMessage } from '../replication/catalogue.ts';
import type { LocationSharderMessage } from '../replication/location-sharder.ts';
import type { ReplicatorMessage } from '../replication/replicator.ts';
import type { WarmerMessage } from '../replication/warming/warmer.ts';
import type { CertificatesMessage } from '../services/certificates/renewer.ts';
import type { WatcherMessage } from '../services/indexes/watcher.ts';
import type { PreloadsMessage } from '../services/preload/preloads.ts';
import type { RouterMessage } from '../steering/router.ts';
import type { BurstReporterMessage } from '../summaries/burst-reporter.ts';

/** Commands: the sender learns that the mailbox is full. */
const commands = (capacity: number) => ({ capacity, overflow: 'refuse' }) as const;
/** Reports, of which only the newest matter. */
const reports = (capacity: number) => ({ capacity, overflow: 'drop-oldest' }) as const;

/** All actors of a PoP, with their mailboxes. Gossip and calls of peers count toward the capacity. */
export const createReferences = (system: ActorSystem) => ({
  catalogue: system.reference<CatalogueMessage>('catalogue', commands(4_096)),
  notices: system.reference<NoticesMessage>('notices', commands(4_096)),
  writePurger: system.reference<WritePurgerMessage>('writes', commands(4_096)),
  replicator: system.reference<ReplicatorMessage>('copier', reports(1_024)),
  locationSharder: system.reference<LocationSharderMessage>('divider', commands(4_096)),
  sequencePredictor: system.reference<SequencePredictorMessage>('tracker', reports(256)),
  warmer: system.reference<WarmerMessage>('warmer', commands(256)),
  forecaster: system.reference<ForecasterMessage>('forecaster', reports(8_192)),
  agreement: system.reference<ConsensusActorMessage>('agreement', commands(8_192)),
  burstReporter: system.reference<BurstReporterMessage>('sentinel', reports(1_024)),
  observer: system.reference<never>('observer', reports(4_096)),
  router: system.reference<RouterMessage>('router', reports(1_024)),
  announcer: system.reference<AnnouncerMessage>('announcer', commands(256)),
  newFiles: system.reference<NewFilesMessage>('new-files', commands(1_024)),
  watcher: system.reference<WatcherMessage>('watcher', commands(1_024)),
  certificates: system.reference<CertificatesMessage>('certificates', commands(1_024)),
  releases: system.reference<PreloadsMessage>('releases', commands(4_096)),
});

export type ActorReferences = ReturnType<typeof createReferences>;
