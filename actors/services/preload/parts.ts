import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId, RegionId } from '../../../protocol/core/ids.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { KeptReplicas } from '../../../protocol/replication/catalogue/kept.ts';
import type { FileReply } from '../../../protocol/replication/preload/messages.ts';
import type { ListedFile, Preload } from '../../../protocol/replication/preload/preload.ts';
import type { Report } from '../../../protocol/replication/preload/progress.ts';
import type { PreloadRenewal } from '../../../protocol/replication/preload/schedule.ts';
import type { Audience } from '../../../protocol/sites/audience.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import type { PreloadFinding, PreloadTables } from './tables.ts';

export interface PreloadPop {
  readonly pop: PopId;
  readonly name: string;
  readonly region: RegionId;
}

export type FileOfSite = ListedFile & {
  readonly site: Site;
  /** Whether it is on the first page of its list. */
  readonly isLeading?: boolean;
};

/** The result of an attempt to hold a file. */
export interface PreloadOutcome extends PreloadFinding {
  /** The scopes by which a purge can match the stored response. Set if the file is held. */
  readonly scopes?: readonly string[];
  readonly renewal?: PreloadRenewal | undefined;
}

/**
 * Gets the files of one revision of a preload into the store, and keeps them there. `index` is a position in the list.
 */
export interface Downloads {
  /**
   * Makes sure that this PoP holds a file, once it is this file's turn. `fetchers` returns the PoPs that could fetch it,
   * maybe with this one.
   */
  hold(
    file: FileOfSite,
    index: number,
    before: PreloadFinding | undefined,
    fetchers: () => readonly PopId[],
  ): Promise<PreloadOutcome>;
  /** Gets a file for another PoP. */
  serve(file: FileOfSite, index: number, readsAlong: boolean): Promise<FileReply>;
  /** Lets the origin be asked again for all files, because it may have changed. */
  forgetFailures(): void;
}

/** An active preload whose target this PoP is. */
export interface OwnPreload {
  readonly preload: Preload;
  readonly report: Report;
  /** Whether this PoP has yet to get some file for the first time. A renewal that fails does not count. */
  readonly isLoading: boolean;
}

export interface PreloadsDeps extends Pick<World, 'demand'> {
  readonly self: PreloadPop;
  readonly sites: Sites;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly audience: Audience;
  readonly kept: KeptReplicas;
  readonly tables: PreloadTables;
  readonly bytesPerSecond: number;
  /** The downloads keep nothing once `signal` has aborted. */
  downloads(preload: Preload, signal: AbortSignal): Downloads;
  /** Receives a function that reads the state of the running actor without waiting, as `status` must. */
  started?(own: () => OwnPreload[]): void;
  /** Returns another PoP if it has a valid certificate. */
  member(pop: PopId): PreloadPop | undefined;
  /** Whether this PoP has compared its purges with its peers. */
  isReconciled(): boolean;
}
