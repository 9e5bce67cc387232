import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { NoticeStore } from '../../../../actors/invalidation/notice-store.ts';
import { createNotices, type NoticesMessage } from '../../../../actors/invalidation/notices.ts';
import { PurgeArchive } from '../../../../actors/invalidation/purge-archive.ts';
import type { ActorRef } from '../../../../actors/kernel/actor.ts';
import { ActorSystem } from '../../../../actors/kernel/system.ts';
import { type CatalogueMessage, createCatalogue } from '../../../../actors/replication/catalogue.ts';
import { ReplicaStore } from '../../../../actors/services/storage/replicas.ts';
import { systemClock } from '../../../../node/platform/clock.ts';
import { openBlobs } from '../../../../node/storage/blobs/store.ts';
import { openDirectory } from '../../../../node/storage/disk.ts';
import { openLevel } from '../../../../node/storage/level.ts';
import { SegmentStore } from '../../../../node/storage/segments/store.ts';
import { LEARNED } from '../../../../node/storage/storage.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { verifyByPop } from '../../../../protocol/cluster/membership/pop-key.ts';
import { HybridClock } from '../../../../protocol/core/hybrid-clock.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { type Blobs, chunkHashOf } from '../../../../protocol/core/ports/blobs.ts';
import type { Database } from '../../../../protocol/core/ports/database.ts';
import type { Gossip } from '../../../../protocol/core/ports/gossip.ts';
import type { Log } from '../../../../protocol/core/ports/log.ts';
import type { Metrics } from '../../../../protocol/core/ports/metrics.ts';
import type { Peers } from '../../../../protocol/core/ports/peers.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import type { Streams } from '../../../../protocol/core/ports/streams.ts';
import type { FetchedResponse, FetchTicket, Replica, Validity } from '../../../../protocol/core/replica.ts';
import type { IssuedPurge } from '../../../../protocol/purge/invalidation/purge.ts';
import { PurgeSet } from '../../../../protocol/purge/invalidation/purge-set.ts';
import type { Purgeable, PurgeScope } from '../../../../protocol/purge/invalidation/scopes.ts';
import type { Acknowledged } from '../../../../protocol/purge/notices/acknowledgments.ts';
import { noticeSigner } from '../../../../protocol/purge/notices/notice.ts';
import { Trust } from '../../../../protocol/replication/provenance/trust.ts';
import { TextRecords } from '../../../../protocol/routing/text-record.ts';
import { onOneDisk } from '../../../support/blob-store.ts';
import { MAILBOX } from '../../../support/mailbox.ts';
import { keyOf, popOf, SITE, secretOf } from '../../../unit/purge/invalidation/pops.ts';
import { systemRandom, testLog } from '../../p2p/network/cluster.ts';

export interface NetworkPorts {
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
}

export interface PopOptions {
  readonly directory: string;
  readonly metrics: Metrics;
  readonly network: (self: PopId) => NetworkPorts;
  readonly alone?: boolean;
  readonly roster?: () => readonly PopId[];
  /** The site of replicas from peers. */
  readonly site?: Site;
  readonly cutOff?: 'serve-stale' | 'revalidate';
  readonly budgetBytes?: number;
  /** The part of the budget that is for replicas. Default: all of it. */
  readonly contentBytes?: number;
  /** Whether replicas with a blob stay on disk until they are requested, as in the daemon. */
  readonly isCold?: boolean;
  /** Called with purges that have just taken effect. */
  readonly applied?: (purges: readonly IssuedPurge[]) => void;
}

/** The storage side of a PoP, with a real database, blob store and actors. */
export interface Pop {
  readonly self: PopId;
  readonly database: Database;
  readonly blobs: Blobs;
  readonly notices: NoticeStore;
  readonly purges: PurgeSet;
  readonly trust: Trust;
  readonly replicas: ReplicaStore;
  purge(
    scope: PurgeScope,
    options?: { soft?: boolean; wait?: boolean; waitMs?: number },
  ): Promise<Acknowledged>;
  begin(resource: Purgeable): FetchTicket;
  /** Stores `body` as a blob, as if the origin had just sent it. */
  fetched(resource: Purgeable, body: string, ticket?: FetchTicket): Promise<Replica | undefined>;
  /** Like `fetched`, but stores the body inline with the response. */
  fetchedSmall(resource: Purgeable, body: string): Promise<Replica | undefined>;
  validity(resource: Purgeable): Validity | 'absent';
  close(): Promise<void>;
}

export const quiet: Log = testLog();

/** Opens PoP `n` and restores any state in its directory. */
export async function openPop(n: number, options: PopOptions): Promise<Pop> {
  const self = popOf(n);
  const { directory, metrics, alone = false } = options;
  const log = quiet;
  const clock = systemClock;
  const demand = { speed: 1, now: () => clock.now(), at: (real: number) => real };
  const database = await openLevel(join(directory, 'db'), { log, metrics });
  let replicas: ReplicaStore | undefined;
  const freeSpace = async (bytes: number) => replicas?.freeSpace(bytes, 0);
  const files = onOneDisk({
    directory: join(directory, 'blobs'),
    budgetBytes: options.budgetBytes ?? 10_000_000,
    memoryBytes: 1_000_000,
    maxObjectBytes: 1_000_000,
  });
  const blobs = await openBlobs(files, {
    log,
    metrics,
    random: systemRandom,
    lost: (hash) => void replicas?.lost(hash),
  });
  const hybrid = new HybridClock(self);
  const purges = new PurgeSet({ self, secretOf });
  const trust = new Trust(() => options.site);
  const texts = new TextRecords();
  const archive = await PurgeArchive.open({
    self,
    sign: noticeSigner(keyOf(n)),
    purges,
    database,
    witnesses: await openDirectory(join(directory, 'witness')),
    disks: () => [],
    budgetBytes: 10_000_000,
    clock,
    random: systemRandom,
    log,
    metrics,
  });
  const notices = await NoticeStore.open(
    { self, sign: noticeSigner(keyOf(n)), kinds: [purges, texts], alone },
    {
      database,
      disk: await openDirectory(join(directory, 'witness')),
      freeSpace,
      clock,
      log,
      metrics,
    },
  );
  const index = await ReplicaStore.open(
    {
      budgetBytes: options.contentBytes ?? options.budgetBytes ?? 10_000_000,
      memoryBytes: 1_000_000,
      scrubRate: 1_000_000,
      trackedResources: 1_024,
      ruleOf: () => 'plain',
      cutOff: () => options.cutOff ?? 'serve-stale',
    },
    {
      self,
      database,
      blobs,
      purges,
      hybrid,
      reconciled: () => notices.reconciled && !notices.damaged,
      unsureBefore: () => undefined,
      trust,
      openEntries: async (policy) =>
        SegmentStore.open({
          folders: [await openDirectory(join(directory, 'responses'))],
          clock,
          random: systemRandom,
          log,
          metrics,
          secret: new Uint8Array(32),
          capacity: 10_000,
          disks: files.disks,
          policy,
        }),
      learned: database.table(LEARNED),
      yieldTurn: () => setImmediate(),
    },
    { clock, demand, random: seededRandom(1), log, metrics },
  );
  replicas = index;
  await index.loaded;

  if (!options.isCold)
    for await (const { replica } of index.scan()) if (!replica.body) await index.load(replica.key16);
  const network = options.network(self);
  const system = new ActorSystem({ clock, log, metrics, yieldTurn: () => setImmediate() });
  const catalogue: ActorRef<CatalogueMessage> = system.run(
    system.reference<CatalogueMessage>('catalogue', MAILBOX),
    createCatalogue({ isAllowed: () => true, isAllowedAll: () => true, ...network, index, demand }),
  );
  const actor: ActorRef<NoticesMessage> = system.run(
    system.reference<NoticesMessage>('notices', MAILBOX),
    createNotices({
      ...network,
      store: notices,
      archive,
      index,
      members: options.roster ?? (() => []),
      purges,
      texts,
      alone,
      verify: verifyByPop,
      sites: () => [SITE],
      certified: () => true,
      roster: options.roster ?? (() => []),
      purged: (applied) => {
        options.applied?.(applied);
        catalogue.tell({ type: 'purged', purges: applied });
      },
    }),
  );
  const intensity = { restarts: 0, withinMs: 1_000 };
  const root = system.group('root', 'one-for-one', intensity, [catalogue, actor]);
  await system.start(root, (error) => {
    throw error;
  });
  const store = (
    { tags }: Purgeable,
    content: Pick<FetchedResponse, 'content' | 'size' | 'body'>,
    ticket: FetchTicket,
  ) =>
    index.store(ticket, {
      ...content,
      variant: '',
      status: 200,
      tags,
      headers: [['etag', `"${content.content.slice(0, 8)}"`]],
      requestedAt: clock.now(),
      receivedAt: clock.now(),
      source: 'client',
    });
  return {
    trust,
    self,
    database,
    blobs,
    notices,
    purges,
    replicas: index,
    purge: (scope, { soft = false, wait = true, waitMs = 60_000 } = {}) => {
      const request = { kind: purges.name, bodies: purges.purgesFor(SITE, scope, soft), wait, waitMs };
      return actor.ask<Acknowledged>((reply) => ({ type: 'issue', request, reply }), 70_000);
    },
    begin: ({ key, key16, site }) => index.begin(key, key16, site),
    async fetched(resource, body, ticket = index.begin(resource.key, resource.key16, resource.site)) {
      const bytes = Buffer.from(body);
      return store(resource, { content: await blobs.put(bytes), size: bytes.length }, ticket);
    },
    fetchedSmall(resource, text) {
      const body = Buffer.from(text);
      const ticket = index.begin(resource.key, resource.key16, resource.site);
      return store(resource, { content: chunkHashOf(body), size: body.length, body }, ticket);
    },
    validity({ key16 }) {
      const held = index.get(key16)[0];
      return held ? index.validity(held) : 'absent';
    },
    async close() {
      await system.stop(5_000);
      await index.close();
      await blobs.close();
      await notices.close();
      await archive.close();
      await database.close();
    },
  };
}

/** Calls `run` with a temporary directory and deletes it afterwards. */
export async function withDirectory<T>(run: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-invalidation-'));
  try {
    return await run(directory);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
