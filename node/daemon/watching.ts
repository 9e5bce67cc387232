import { IndexVersions } from '../../actors/indexes/versions.ts';
import type { Watching } from '../../actors/indexes/watcher.ts';
import type { Actors } from '../../actors/supervision/actors.ts';
import type { Database } from '../../protocol/ports/database.ts';
import type { World } from '../../protocol/ports/world.ts';
import type { Config } from '../config/config.ts';
import type { Edge } from '../http/edge.ts';
import { Check, type CheckDeps } from '../http/watching/check.ts';
import { INDEX_VERSIONS, WATCHES } from '../storage/index-tables.ts';

/** Longest wait for the new files of an index to be on disk, real ms. */
const PUBLISH_MS = 30_000;

interface Parts extends Pick<CheckDeps, 'origin'> {
  readonly edge: Edge;
  readonly database: Database;
  actors(): Pick<Actors, 'newFiles'>;
}

/** Gives the watcher its tables, and its way to the origin. Returns undefined if this PoP makes no requests of its own. */
export async function openWatching(
  { database, origin, edge, actors }: Parts,
  { http }: Pick<Config, 'http'>,
  { clock, metrics }: World,
): Promise<Watching | undefined> {
  if (http.ownRequests !== 'on') return undefined;
  const { via } = edge.core.context;
  const versions = await IndexVersions.open(database.table(INDEX_VERSIONS), metrics);
  const publish: CheckDeps['publish'] = (publication) =>
    actors().newFiles.ask<void>((reply) => ({ type: 'publish', publication, reply }), PUBLISH_MS);
  return {
    table: database.table(WATCHES),
    versions,
    check: (site, watch, signal) =>
      new Check({ clock, origin, via, versions, publish }, site, watch, signal).run(),
  };
}
