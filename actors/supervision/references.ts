import type { CertificatesMessage } from '../certificates/renewer.ts';
import type { ConsensusActorMessage } from '../demand/consensus.ts';
import type { ForecasterMessage } from '../demand/forecaster.ts';
import type { SentinelMessage } from '../demand/sentinel.ts';
import type { WatcherMessage } from '../indexes/watcher.ts';
import type { ActorSystem } from '../kernel/system.ts';
import type { AnnouncerMessage } from '../placement/announcer.ts';
import type { DividerMessage } from '../placement/divider.ts';
import type { NewFilesMessage } from '../placement/new-files.ts';
import type { ReplicatorMessage } from '../placement/replicator.ts';
import type { TrackerMessage } from '../placement/tracker.ts';
import type { WarmerMessage } from '../placement/warmer.ts';
import type { PreloadsMessage } from '../preload/preloads.ts';
import type { RouterMessage } from '../routing/router.ts';
import type { CatalogueMessage } from '../storage/catalogue.ts';
import type { NoticesMessage } from '../storage/notices.ts';

/** Commands: the sender learns that the mailbox is full. */
const commands = (capacity: number) => ({ capacity, overflow: 'refuse' }) as const;
/** Reports, of which only the newest matter. */
const reports = (capacity: number) => ({ capacity, overflow: 'drop-oldest' }) as const;

/** All actors of a PoP, with their mailboxes. Gossip and calls of peers count toward the capacity. */
export const createReferences = (system: ActorSystem) => ({
  catalogue: system.reference<CatalogueMessage>('catalogue', commands(4_096)),
  notices: system.reference<NoticesMessage>('notices', commands(4_096)),
  replicator: system.reference<ReplicatorMessage>('copier', reports(1_024)),
  divider: system.reference<DividerMessage>('divider', commands(4_096)),
  tracker: system.reference<TrackerMessage>('tracker', reports(256)),
  warmer: system.reference<WarmerMessage>('warmer', commands(256)),
  forecaster: system.reference<ForecasterMessage>('forecaster', reports(8_192)),
  agreement: system.reference<ConsensusActorMessage>('agreement', commands(8_192)),
  sentinel: system.reference<SentinelMessage>('sentinel', reports(1_024)),
  observer: system.reference<never>('observer', reports(4_096)),
  router: system.reference<RouterMessage>('router', reports(1_024)),
  announcer: system.reference<AnnouncerMessage>('announcer', commands(256)),
  newFiles: system.reference<NewFilesMessage>('new-files', commands(1_024)),
  watcher: system.reference<WatcherMessage>('watcher', commands(1_024)),
  certificates: system.reference<CertificatesMessage>('certificates', commands(1_024)),
  releases: system.reference<PreloadsMessage>('releases', commands(4_096)),
});

export type ActorReferences = ReturnType<typeof createReferences>;
