import { afterEach, describe, expect, it } from 'vitest';
import { PURGE_BATCHES } from '../../../actors/invalidation/purge-archive.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { BATCH_PURGES, PURGE_ARCHIVE_PROTOCOL } from '../../../protocol/purge/invalidation/batch.ts';
import type { IssuedPurge } from '../../../protocol/purge/invalidation/purge.ts';
import type { PurgeScope } from '../../../protocol/purge/invalidation/scopes.ts';
import { NOTICES_PROTOCOL } from '../../../protocol/purge/notices/messages.ts';
import { isOfKind } from '../../../protocol/purge/notices/notice.ts';
import { LONG } from '../../support/long.ts';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import { VirtualDatabase } from '../world/database.ts';
import { VirtualDisk } from '../world/disk.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR, type Options } from './world.ts';

const POPS = [NEAR, FAR, NEIGHBOR];
/** With the least memory, this many batches make a PoP forget the first of them. */
const FORGETTING = 6;
let cluster: DistantCluster;
let clients = 0;
let fillers = 0;
afterEach(() => cluster.stop());

async function start(options: Options = {}): Promise<void> {
  cluster = await DistantCluster.start({ shield: 'home' }, 'off', {
    memory: { history: 1 << 20 },
    ...options,
  });
  cluster.origin.cacheControl = 'max-age=31536000';
}

/** A version is the length of the body, from which the ETag follows. */
const versionOf = (path: string): number => cluster.origin.pages.get(path)?.body.length ?? 0;
const change = (path: string) =>
  cluster.origin.pages.set(path, { type: 'text/plain', body: 'x'.repeat(versionOf(path) + 1) });

async function read(pop: number, path: string): Promise<number | undefined> {
  cluster.origin.fields = [['surrogate-key', `tag${path}`]];
  const request = { host: STALE_HOST, path, headers: [], address: addressIn(pop, clients++ % 250) };
  return (await cluster.finish(cluster.pop(pop).request(request)))?.body.length;
}

/** Stores version 1 of some files, and leaves version 2 at the origin. */
async function store(pops: readonly number[], ...paths: string[]): Promise<void> {
  for (const path of paths) {
    change(path);
    for (const pop of pops) await read(pop, path);
    change(path);
  }
  await cluster.wait(2_000);
}

const SCOPES: Record<PurgeScope['kind'], (path: string) => PurgeScope> = {
  url: (path) => ({ kind: 'url', key: (STALE_HOST + path) as ResourceKey }),
  tag: (path) => ({ kind: 'tag', tag: `tag${path}` }),
  prefix: (path) => ({ kind: 'prefix', prefix: STALE_HOST + path }),
};
const siteAt = (pop: number) => cluster.running(pop).sites.ofHost(STALE_HOST)!.id;

async function purge(pop: number, scopes: readonly PurgeScope[], soft = false): Promise<void> {
  const { store, actors } = cluster.running(pop);
  const bodies = scopes.flatMap((scope) => store.purges.purgesFor(siteAt(pop), scope, soft));
  const request = { kind: 'purge', bodies, wait: true };
  await cluster.finish(actors.notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 10_000));
}

/** Puts the notices of a PoP into batches, and fills these with other purges, whose own signatures would take long. */
async function archive(pop: number, batches: number, settleMs = 15_000): Promise<void> {
  const { purges, archive, notices } = cluster.running(pop).store;
  const { self: issuer, lastOwnSeq: seq } = notices.ledger;
  const { site } = purges.hashesOf(siteAt(pop))!;
  for (let left = batches; left > 0; left -= 1) {
    const own = [...notices.ledger.list()].filter((one) => isOfKind(one, purges));
    const batch: IssuedPurge[] = own.filter((one) => one.issuer === issuer);
    while (batch.length < BATCH_PURGES) {
      const scope = (fillers++).toString(16).padStart(16, '0').repeat(2);
      batch.push({
        issuer,
        seq,
        body: { target: { kind: fillers % 2 ? 'url' : 'tag', site, scope, length: 0 }, soft: false },
      });
    }
    while (!(await cluster.finish(archive.issue(batch, false)))) await cluster.wait(1_000);
  }
  await cluster.wait(settleMs);
}

async function restart(pop: number, meanwhile?: () => unknown): Promise<void> {
  cluster.pop(pop).crash();
  await meanwhile?.();
  await cluster.add(pop, 20_000);
}

function hasForgotten(pop: number, path: string): boolean {
  const { purges } = cluster.running(pop).store;
  const hashes = purges.hashesOf(siteAt(pop))!;
  const scopes = Object.values(SCOPES).map((scope) => hashes.target(scope(path)).scope);
  return (
    purges.forgotten.size > 0 &&
    purges.covered(new Map(), { key: '' as ResourceKey, site: undefined, scopes })
  );
}

/** Returns a function that puts the responses of a PoP back as they are now, and perhaps its database too. */
function backUp(index: number, isWhole: boolean): () => void {
  const pop = cluster.pop(index);
  const [disk, witness, database] = [new VirtualDisk(), new VirtualDisk(), new VirtualDatabase()];
  disk.copy(pop.disk);
  witness.copy(pop.witness);
  database.copy(pop.database);
  return () => void Object.assign(pop, isWhole ? { disk, witness, database } : { disk });
}

describe('A forgotten purge', () => {
  it('holds at a PoP that has it only on disk, at one that was dead, and for an old disk', async () => {
    await start();
    const purged = ['/url', '/tag', '/prefix', '/soft'];
    // No file is at two PoPs, which would tell each other its version.
    const at = (pop: number) => purged.map((path) => `/${pop}${path}`);
    for (const pop of POPS) await store([pop], `/${pop}/other`, ...at(pop));
    const restore = backUp(NEAR, false);
    cluster.pop(NEIGHBOR).crash();
    await restart(FAR);
    for (const pop of POPS) {
      await purge(
        NEAR,
        Object.entries(SCOPES).map(([kind, scope]) => scope(`/${pop}/${kind}`)),
      );
      await purge(NEAR, [SCOPES.url(`/${pop}/soft`)], true);
    }
    await archive(NEAR, FORGETTING);
    await restart(NEAR, restore);
    await cluster.add(NEIGHBOR, 20_000);
    for (const pop of POPS) {
      for (const path of at(pop))
        expect([path, hasForgotten(pop, path), await read(pop, path)]).toEqual([path, true, 2]);
      expect(await read(pop, `/${pop}/other`)).toBe(1);
    }
    expect(await read(FAR, `/${NEIGHBOR}/other`)).toBe(1);
  });

  it('keeps out the replica of a peer that has missed it, and a fetch from before it', async () => {
    await start();
    await store([NEIGHBOR], '/a');
    const { streams } = cluster.running(NEIGHBOR);
    const call = streams.call.bind(streams);
    streams.call = (peer, protocol, ...rest) =>
      [PURGE_ARCHIVE_PROTOCOL.id, NOTICES_PROTOCOL.id].includes(protocol.id)
        ? new Promise(() => undefined)
        : call(peer, protocol, ...rest);
    cluster.running(NEIGHBOR).store.purges.apply = () => undefined;
    const [old] = cluster.running(NEIGHBOR).store.replicas.catalogue.inventory;
    const { replicas } = cluster.running(FAR).store;
    const ticket = replicas.begin(old!.key, old!.key16, old!.site, old!.configHash);
    await purge(FAR, [SCOPES.tag('/a')]);
    await archive(FAR, FORGETTING);
    expect([hasForgotten(FAR, '/a'), await read(NEIGHBOR, '/a')]).toEqual([true, 1]);
    expect(await cluster.finish(replicas.store(ticket, old!))).toBeUndefined();
    expect(await cluster.finish(replicas.adopt({ ...old!, checkedAt: ticket.ordinal }))).toBeUndefined();
    expect(await read(FAR, '/a')).toBe(2);
  });

  it('that is in no archive costs only the PoP that has missed it its responses', async () => {
    await start();
    await store([NEIGHBOR], '/a', '/lost');
    await store([FAR], '/other');
    cluster.pop(NEIGHBOR).crash();
    await purge(NEAR, [SCOPES.url('/a')]);
    await archive(NEAR, FORGETTING);
    for (const pop of POPS) cluster.pop(pop).skewMs = 8 * 86_400_000;
    await archive(NEAR, 4);
    await cluster.add(NEIGHBOR, 20_000);
    expect(POPS.map((pop) => cluster.running(pop).store.archive.lostResponses)).toEqual([0, 0, 2]);
    expect([await read(NEIGHBOR, '/a'), await read(NEIGHBOR, '/other')]).toEqual([2, 1]);
  });
});

describe('Many purges', LONG, () => {
  async function purgeUrls(count: number): Promise<void> {
    for (let done = 0; done < count; done += 128)
      await purge(
        FAR,
        Array.from({ length: 128 }, () => SCOPES.url(`/${fillers++}`)),
      );
  }

  it('go into batches while the other members are dead, also after a restart', async () => {
    await start();
    await store([FAR], '/other');
    for (const pop of [NEAR, NEIGHBOR]) cluster.pop(pop).crash();
    await restart(FAR);
    for (let round = 0; round < 17; round += 1) await purgeUrls(1_024).then(() => cluster.wait(1_000));
    expect(cluster.running(FAR).store.notices.ledger.size).toBeLessThan(2_100);
    // A PoP that has started without its peers would revalidate.
    for (const pop of [NEAR, NEIGHBOR]) await cluster.add(pop, 20_000);
    expect(await read(FAR, '/other')).toBe(1);
  });

  it('go into a batch before a member has first started, which then gets it', async () => {
    await start({ running: 2 });
    await purgeUrls(2_200);
    expect(cluster.running(FAR).store.purges.batched).toBe(BATCH_PURGES);
    await cluster.add(NEIGHBOR, 20_000);
    for (const pop of POPS) expect(cluster.running(pop).store.purges.batched).toBe(BATCH_PURGES);
  });

  it.each([0, 1, 2])('hold if the database loses batch %i of three', async (lost) => {
    await start();
    await store([FAR], '/a');
    for (const pop of [NEAR, NEIGHBOR]) cluster.pop(pop).crash();
    await restart(FAR);
    await archive(FAR, lost);
    await purge(FAR, [SCOPES.tag('/a')]);
    await archive(FAR, 3 - lost);
    const table = cluster.running(FAR).store.database.table(PURGE_BATCHES);
    const keys: string[] = [];
    for await (const [key] of table.entries()) keys.push(key);
    await cluster.finish(table.del(keys[lost]!, { sync: true }));
    await restart(FAR);
    await cluster.wait(40_000);
    expect(await read(FAR, '/a')).toBe(2);
  });

  it('lose no other file, with a million of them and a dead member', async () => {
    await start({ memory: { history: 32 << 20 } });
    const others = Array.from({ length: 50 }, (_, at) => `/other${at}`);
    await store(POPS, '/a', ...others);
    cluster.pop(NEIGHBOR).crash();
    await purge(NEAR, [SCOPES.tag('/a')]);
    for (let round = 0; round < 20; round += 1) await archive(round % 2, 50);
    await cluster.add(NEIGHBOR, 60_000);
    for (const pop of POPS) {
      const { purges, archive, replicas } = cluster.running(pop).store;
      expect([...archive.progress.values()]).toEqual([500, 500]);
      expect(purges.size).toBeLessThan(purges.capacity);
      expect(replicas.usage().replicas).toBe(others.length);
    }
    for (const pop of POPS.toReversed()) {
      expect([hasForgotten(pop, '/a'), await read(pop, '/a')]).toEqual([true, 2]);
      for (const path of others) expect(await read(pop, path)).toBe(1);
    }
  });

  it.each(Array.from({ length: 12 }, (_, seed) => seed))(
    'never let old content return, with the faults of seed %i',
    async (seed) => {
      await start();
      const random = seededRandom(seed);
      const pick = <T>(items: readonly T[]): T => items[random.uint32() % items.length]!;
      const paths = Array.from({ length: 12 }, (_, at) => `/file${at}.txt`);
      const restores = new Map<number, () => void>();
      for (const path of paths) change(path);
      await store(POPS, '/other');
      // A newer version from a peer would hide a lost purge.
      const hideVersions = (pop: number) =>
        Object.assign(cluster.running(pop).store.replicas.catalogue.versions, { get: () => undefined });
      for (let step = 0; step < 60; step += 1) {
        const up = POPS.filter((pop) => cluster.pop(pop).up);
        up.forEach(hideVersions);
        const [pop, path] = [pick(up), pick(paths)];
        await pick<() => unknown>([
          () => change(path) && purge(pop, [pick(Object.values(SCOPES))(path)], random.float() < 0.3),
          // The next fault may come in the middle of a pass.
          () => archive(pop, 1 + (random.uint32() % FORGETTING), 1_500 * random.float()),
          () => restores.has(pop) || restores.set(pop, backUp(pop, random.float() < 0.5)),
          async () => {
            const down = POPS.find((other) => !up.includes(other));
            if (down === undefined) return cluster.pop(pop).crash();
            restores.get(down)?.();
            restores.delete(down);
            await cluster.add(down, 30_000);
          },
          async () => {
            for (const one of paths.filter(() => random.float() < 0.5))
              expect([step, one, await read(pop, one)]).toEqual([step, one, versionOf(one)]);
          },
        ])();
      }
      for (const pop of POPS) await cluster.add(pop, 30_000);
      for (const pop of POPS) {
        hideVersions(pop);
        expect(cluster.running(pop).store.purges.forgotten.size).toBeGreaterThan(0);
        for (const path of paths) expect(await read(pop, path)).toBe(versionOf(path));
        expect(await read(pop, '/other')).toBe(1);
      }
    },
  );
});
