import type { KeyObject } from 'node:crypto';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { META } from '../../../actors/services/storage/meta.ts';
import type { ReplicaStore } from '../../../actors/services/storage/replicas.ts';
import { genesis8 } from '../../../protocol/cluster/membership/genesis.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { readPrivateKey } from '../../cluster/files.ts';
import { type Identity, STANDALONE_KEY } from '../../cluster/identity.ts';
import { standaloneGenesis, standaloneSecret } from '../../cluster/standalone.ts';
import type { Config } from '../../config/config.ts';
import { openStore, openStoreFiles } from '../../storage/storage.ts';
import { allFinished, inBatches, progress, rawTable } from './migration.ts';

// A standalone PoP that joins another cluster gets a new key, and its sites get new secrets. Its data directory stays
// encrypted with the old key. Responses are found by a hash with the site's secret, so they are filed again, in two steps:
//
// 1. Under the old secrets, all that is purged or outdated is deleted. The old purges match nothing afterwards.
// 2. The rest gets its new hashes, and an empty purge fence, so that every purge of the cluster applies to it.
//
// Each step can be repeated after a crash. Only sites that keep their `id` keep responses and certificates.

const RECORD = 'standalone';
const STAGE = { member: 0, standalone: 1, cleaned: 2, adopted: 3 } as const;

/**
 * Takes over what this PoP has stored while it was standalone. Returns the identity with the key of that data. There is
 * no way back, so `tryStart` runs first, and throws if the member could not start.
 */
export async function adoptStandalone(
  config: Config,
  given: Identity,
  database: Database,
  world: World,
  tryStart: () => Promise<void>,
): Promise<Identity> {
  const storageKey = await readPrivateKey(join(config.dataDir, STANDALONE_KEY), 'the key').catch(
    () => undefined,
  );
  const stage = await stageOf(database, given, storageKey);
  if (!storageKey || !given.membership || stage === STAGE.member) return given;
  const identity = { ...given, storageKey };
  const reach = (next: number) => database.table(META).put(RECORD, next, { sync: true });
  if (stage === STAGE.adopted) return identity;
  // The PoP from which a cluster has grown has kept its key and its secrets.
  if (popIdOf(storageKey) !== identity.self) {
    await tryStart();
    const sites = new Sites(identity.charter);
    const old = new Sites({
      sites: sites.all.map((site) => ({ ...site, secret: standaloneSecret(storageKey, site.id) })),
    });
    const visit = async (
      as: Identity,
      under: Sites,
      what: string,
      work: (replica: Replica, store: ReplicaStore) => Promise<void>,
    ) => {
      const files = await openStoreFiles(config, as, world);
      const store = await openStore(config, as, under, true, database, {
        ...world,
        ...files,
        yieldTurn: () => setImmediate(),
      });
      const { replicas } = store;
      try {
        await replicas.listed;
        const report = progress(world, what, replicas.usage().replicas);
        for await (const batch of inBatches(replicas.scan())) {
          const own = batch.filter(({ replica }) => replica.key16 === key16In(old, replica));
          await allFinished(own.map(({ replica }) => work(replica, replicas)));
          if (own.length > 0) report(own.length);
        }
      } finally {
        for (const part of [replicas, store.blobs, store.notices, store.archive]) await part.close();
      }
    };
    if (stage === STAGE.standalone) {
      const alone = { ...identity, privateKey: storageKey, self: popIdOf(storageKey) };
      await visit(alone, old, 'purges of the standalone PoP', async (replica, store) => {
        if (store.validity(replica) !== 'valid') await store.drop(replica.key16, replica.variant);
      });
      await reach(STAGE.cleaned);
    }
    await visit(identity, sites, 'responses of the standalone PoP', async (replica, store) => {
      const key16 = key16In(sites, replica);
      if (!key16 || key16 === replica.key16) return;
      const version = { ...replica.version, pop: identity.self };
      // A response that cannot be written is only a miss.
      await store.adopt({ ...replica, key16, version, fence: new Map() }).catch(() => undefined);
      await store.drop(replica.key16, replica.variant);
    });
  }
  await reach(STAGE.adopted);
  return identity;
}

function key16In(sites: Sites, { site, key }: Replica) {
  const secret = sites.ofId(site)?.secret;
  return secret && key16Of(key, secret);
}

/** The first use of a data directory decides, so that a member that is once started without its files stays one. */
async function stageOf(
  database: Database,
  { membership }: Identity,
  key: KeyObject | undefined,
): Promise<number> {
  const meta = database.table(META);
  const stored = await meta.get(RECORD);
  if (stored !== undefined) return stored;
  let isStandalone = !membership;
  // Earlier releases have not noted it, but their decisions name the cluster.
  for await (const [row] of rawTable(database, 'agreement').entries({ limit: 1 }))
    isStandalone = key !== undefined && row.startsWith(genesis8(standaloneGenesis(key)));
  const stage = isStandalone ? STAGE.standalone : STAGE.member;
  await meta.put(RECORD, stage).catch(() => undefined);
  return stage;
}
