import { LEAD_MS } from '../../actors/forecasts/announcer.ts';
import type { OwnPreload } from '../../actors/services/preload/parts.ts';
import { PreloadTables, pageKey } from '../../actors/services/preload/tables.ts';
import type { Releasing } from '../../actors/supervision/parts.ts';
import type { ActorReferences } from '../../actors/supervision/references.ts';
import { key16Of } from '../../protocol/core/ids.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { AnnouncedFile } from '../../protocol/placement/replica-utility.ts';
import type { Audience, OwnAudience } from '../../protocol/sites/audience.ts';
import { ASK_MS } from '../admin/rpc/methods/method.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import type { Edge } from '../http/edge.ts';
import type { Pace } from '../http/fills/fill.ts';
import { isPlaylist } from '../http/prefetch/film.ts';
import { PreloadCommands } from '../http/preload/commands.ts';
import { preloadDownloads } from '../http/preload/downloads.ts';
import { Drafts } from '../http/preload/drafts.ts';
import { FINDINGS } from '../http/preload/findings-table.ts';
import { Loading } from '../http/preload/loading.ts';
import type { PreloadParts } from '../http/preload/parts.ts';
import type { Store } from '../storage/storage.ts';

/** Minimum reservation of bandwidth, bytes. It saves the replicator a message for each packet. */
const TAKEN_MIN_BYTES = 256 * 1024;
/** Pause after the replicator has not replied, real ms. */
const RETRY_MS = 1_000;

interface Needs extends Pick<PreloadParts, 'sites' | 'streams' | 'peers' | 'puller'> {
  readonly audience: OwnAudience & Pick<Audience, 'allows'>;
  readonly store: Store;
  readonly edge: Edge;
  /** Must not be called before the actors have started. */
  actors(): ActorReferences;
}

export interface PreloadWiring extends Releasing {
  /** Returns what the RPC methods use. Call this once the actors have started. */
  commands(): { readonly releases: PreloadCommands; readonly drafts: Drafts };
  /** Returns the playlists of the preloads whose deadline is near, as announcements without a number of requests. */
  premieres(): Promise<AnnouncedFile[]>;
  readonly pace: Pace;
  /** Ends the waits for bandwidth. */
  close(): void;
}

/** Connects preloads to the edge and the disk of this PoP. */
export function wirePreloads(
  pop: Needs,
  config: Pick<Config, 'storage' | 'http'>,
  { self, name, region }: Identity,
  world: World,
): PreloadWiring {
  const { store, edge } = pop;
  const closed = new AbortController();
  const tables = new PreloadTables(store.database, FINDINGS);
  const parts: PreloadParts = {
    ...pop,
    ...world,
    self: { pop: self, name, region },
    files: edge.listedFiles,
    loading: new Loading(world.clock, pop.streams, pop.audience),
    pace: pacing(pop, world, closed.signal),
  };
  const drafts = new Drafts({
    ...parts,
    audience: pop.audience,
    filesMax: config.storage.objects,
  });
  let own = (): OwnPreload[] => [];
  return {
    tables,
    started(read) {
      own = read;
    },
    premieres: () => premieresOf(own(), tables, parts),
    pace: parts.pace,
    downloads: preloadDownloads(parts),
    commands: () => ({
      releases: new PreloadCommands(parts, pop.actors().releases, tables, () => own()),
      drafts,
    }),
    close: () => closed.abort(),
  };
}

async function premieresOf(
  own: readonly OwnPreload[],
  tables: PreloadTables,
  { sites, demand }: PreloadParts,
): Promise<AnnouncedFile[]> {
  const files: AnnouncedFile[] = [];
  for (const { preload, report } of own) {
    const site = sites.ofId(preload.site);
    const start = demand.at(preload.at ?? 0);
    // The preload itself keeps longer lifetimes fresh.
    if (!site || report.expiring === 0 || Math.abs(start - demand.now()) > LEAD_MS) continue;
    for (const { key, isHttps } of (await tables.pages.get(pageKey(preload, 0))) ?? [])
      if (isPlaylist(key))
        files.push({
          key16: key16Of(key, site.secret),
          size: 0,
          reporter: preload.issuer,
          requests: 0,
          start,
          schemes: [isHttps ? 'https' : 'http'],
        });
  }
  return files;
}

/** Takes the bandwidth for preloads from that of the replicator, in the order of the calls. */
function pacing({ actors }: Needs, { clock }: World, closed: AbortSignal): Pace {
  let credit = 0;
  let last = Promise.resolve();
  const spend = async (needed: number) => {
    while (credit < needed && !closed.aborted) {
      const bytes = Math.max(TAKEN_MIN_BYTES, needed - credit);
      const waitMs = await actors()
        .replicator.ask<number>((reply) => ({ type: 'take', bytes, reply }), ASK_MS)
        .catch(() => RETRY_MS);
      if (waitMs === 0) credit += bytes;
      else await sleep(clock, waitMs);
    }
    credit -= needed;
  };
  return (bytes) => {
    last = last.then(() => spend(bytes));
    return last;
  };
}
