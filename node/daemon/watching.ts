import { hash } from 'node:crypto';
import { IndexFailures } from '../../actors/services/indexes/failures.ts';
import { IndexVersions } from '../../actors/services/indexes/versions.ts';
import type { WatcherPort } from '../../actors/services/indexes/watcher.ts';
import type { Actors } from '../../actors/supervision/actors.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { PresageError } from '../../protocol/core/errors.ts';
import { key16Of } from '../../protocol/core/ids.ts';
import type { Database } from '../../protocol/core/ports/database.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { effectiveRulesOfKey } from '../../protocol/sites/effective-rules.ts';
import type { Config } from '../config/config.ts';
import type { Edge } from '../http/edge.ts';
import { Check, type CheckDeps } from '../http/watching/check.ts';
import { UnreadableIndexes } from '../http/watching/unreadable.ts';
import { FAILED_CHECKS, FAILED_DOWNLOADS, INDEX_VERSIONS, WATCHES } from '../storage/index-tables.ts';
import type { Store } from '../storage/storage.ts';

/** Longest wait for the new files of an index to be on disk, real ms. */
const PUBLISH_MS = 30_000;
/** Above this number of replaced files in one index, the PoPs revalidate their common folder instead. */
const PURGES_MAX = 64;
/** Least time between two purges of the same files, real ms. A purge causes a check, which must not go on for ever. */
const REPEAT_MS = 30_000;

interface Parts extends Pick<CheckDeps, 'origin'> {
  readonly edge: Edge;
  readonly database: Database;
  readonly store: Pick<Store, 'purges' | 'replicas'>;
  readonly peers: Peers;
  actors(): Pick<Actors, 'newFiles' | 'notices'>;
}

/** Gives the watcher its tables, and its way to the origin. Returns undefined if this PoP makes no requests of its own. */
export async function openWatching(
  { database, origin, edge, store, peers, actors }: Parts,
  { http }: Pick<Config, 'http'>,
  world: World,
): Promise<WatcherPort | undefined> {
  if (http.ownRequests !== 'on') return undefined;
  const { clock, metrics } = world;
  const { options, background } = edge.core.context;
  const { manifests } = edge.fills;
  const versions = await IndexVersions.open(database.table(INDEX_VERSIONS), metrics);
  const publish: CheckDeps['publish'] = (publication) =>
    actors().newFiles.ask<void>((reply) => ({ type: 'publish', publication, reply }), PUBLISH_MS);
  const purge = replacedFilesPurger({ store, actors }, world);
  const { replicas } = store;
  const storeOf: CheckDeps['storeOf'] = (site) => (key, mayGuess) => {
    const key16 = key16Of(key, site.secret);
    const holders = mayGuess ? replicas.holders(key16, peers.connected()) : replicas.catalogue.holders(key16);
    return holders.length > 0 || replicas.catalogue.has(key16);
  };
  const deps = {
    storeOf,
    clock,
    origin,
    background,
    names: options,
    versions,
    publish,
    purge,
    manifests,
    unreadable: new UnreadableIndexes(
      clock,
      await IndexFailures.open(database.table(FAILED_DOWNLOADS), metrics),
    ),
  };
  return {
    table: database.table(WATCHES),
    versions,
    failures: await IndexFailures.open(database.table(FAILED_CHECKS), metrics),
    paceOf: (site, index) => background.of({ site, effectiveRules: effectiveRulesOfKey(site, index) }).pace,
    check: (site, watch, signal, isUrgent) => new Check(deps, site, watch, signal, isUrgent).run(),
  };
}

function replacedFilesPurger(
  { store: { purges }, actors }: Pick<Parts, 'store' | 'actors'>,
  { clock, log }: World,
): CheckDeps['purge'] {
  const notBefore = new BoundedMap<string, number>(1_024);
  return async ({ id: site }, keys) => {
    const name = hash('sha256', keys.join(' '));
    // The next check on the schedule finds the same files again.
    if (clock.monotonic() < (notBefore.get(name) ?? 0))
      throw new PresageError('ORIGIN_PROTOCOL', 'the hashes of its files keep changing');
    notBefore.set(name, clock.monotonic() + REPEAT_MS);
    const bodies =
      keys.length <= PURGES_MAX
        ? keys.flatMap((key) => purges.purgesFor(site, { kind: 'url', key }, false))
        : purges.purgesFor(site, { kind: 'prefix', prefix: commonFolderOf(keys) }, true);
    const request = { kind: purges.name, bodies, wait: false };
    await actors().notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), PUBLISH_MS);
    log.info('purged files for which an index states a new hash', { site, files: keys.length });
  };
}

function commonFolderOf(keys: readonly string[]): string {
  let folder = (keys[0] ?? '').replace(/[^/?]*(?:\?.*)?$/, '');
  for (const key of keys) while (!key.startsWith(folder)) folder = folder.replace(/[^/]*\/$/, '');
  return folder;
}
