import { randomBytes } from 'node:crypto';
import { readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { standaloneNetwork } from '../../../node/cluster/standalone.ts';
import { Segment } from '../../../node/storage/segments/segment.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Key16, RegionId } from '../../../protocol/core/ids.ts';
import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import { resource, tag, url } from '../../unit/purge/invalidation/pops.ts';
import { recorder } from '../p2p/network/cluster.ts';
import { openPop, type Pop, withDirectory } from '../purge/invalidation/pop.ts';

const page = resource('a.example/page', ['news']);
const image = resource('a.example/image', ['pictures']);

const open = (directory: string): Promise<Pop> =>
  openPop(0, { directory, network: standaloneNetwork, alone: true, isCold: true, metrics: recorder() });
const textsOf = async (pop: Pop, key16: Key16) =>
  (await pop.replicas.load(key16)).map(({ body }) => Buffer.from(body ?? []).toString());

/** Runs `first` on a PoP, restarts it, and runs `second`. */
const restarted = (
  first: (pop: Pop) => Promise<unknown>,
  second: (pop: Pop, directory: string) => Promise<unknown>,
  between: (directory: string) => Promise<unknown> = async () => undefined,
) =>
  withDirectory(async (directory) => {
    const before = await open(directory);
    await first(before).finally(() => before.close());
    await between(directory);
    const after = await open(directory);
    await second(after, directory).finally(() => after.close());
  });

describe('ReplicaStore', () => {
  it('loads a small response from disk on its first request after a restart', async () => {
    await restarted(
      (pop) => pop.fetchedSmall(page, 'text'),
      async (pop) => {
        expect(pop.replicas.get(page.key16)).toEqual([]);
        expect(pop.replicas.catalogue.has(page.key16)).toBe(true);
        expect(await textsOf(pop, page.key16)).toEqual(['text']);
        expect(pop.replicas.get(page.key16)).toHaveLength(1);
      },
    );
  });

  it.runIf(process.platform === 'linux')(
    'loads a response from the page cache without a promise',
    async () => {
      await restarted(
        (pop) => pop.fetchedSmall(page, 'text'),
        async ({ replicas }) => {
          await replicas.listed;
          expect(replicas.load(page.key16)).toMatchObject([{ key: page.key }]);
        },
      );
    },
  );

  it('keeps over a restart what it has stored after its segments were deleted', async () => {
    await withDirectory(async (directory) => {
      const before = await open(directory);
      await before.fetchedSmall(page, 'text');
      await rm(join(directory, 'responses'), { recursive: true });
      await before.fetchedSmall(image, 'picture');
      await before.close();
      const after = await open(directory);
      expect(await textsOf(after, image.key16)).toEqual(['picture']);
      expect(await readdir(join(directory, 'responses'))).toEqual([
        '0000000002.log',
        '0000000002.rows',
        'counts',
      ]);
      await after.close();
    });
  });

  it('keeps small responses on disk when it evicts them from memory', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      const pages = Array.from({ length: 200 }, (_, n) => resource(`a.example/${n}`));
      for (const { key, key16, site, tags } of pages)
        await pop.fetchedSmall({ key, key16, site, tags }, key.padEnd(20_000, '.'));
      expect(pop.replicas.catalogue.inventory.size).toBeLessThan(60);
      expect(pop.replicas.usage().replicas).toBe(200);
      for (const { key, key16 } of pages)
        expect(await textsOf(pop, key16)).toEqual([key.padEnd(20_000, '.')]);
      expect(pop.replicas.catalogue.inventory.memoryBytes).toBeLessThan(1_100_000);
      await pop.close();
    });
  });

  it('renews and drops a response in memory while the disk is full, and recovers without another write', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      await pop.fetchedSmall(page, 'text');
      const [replica] = pop.replicas.get(page.key16);
      const later = replica!.receivedAt + 1;
      const full = vi.spyOn(Segment.prototype, 'write').mockRejectedValue(new PresageError('STORE_FULL'));
      onTestFinished(() => full.mockRestore());
      const renewed = await pop.replicas.refresh(pop.begin(page), replica!, [], later, later);
      expect([renewed?.receivedAt, pop.replicas.writeFailure]).toEqual([later, 'STORE_FULL']);
      await pop.replicas.drop(page.key16, '');
      expect(await textsOf(pop, page.key16)).toEqual([]);
      full.mockRestore();
      await expect.poll(() => pop.replicas.writeFailure).toBeUndefined();
      await pop.close();
    });
  });

  it('reports a change when memory loses a response that the disk has already lost', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      const { catalogue } = pop.replicas;
      let stored = 0;
      const storeAnother = () =>
        pop.fetchedSmall(resource(`a.example/${stored++}`), randomBytes(15_000).toString('hex'));
      while (stored < 100) await storeAnother();
      await pop.replicas.freeSpace(Number.MAX_SAFE_INTEGER, 0);
      const held = [...catalogue.inventory].map(({ key16 }) => key16);
      const changed = new Set<string>();
      catalogue.onChange = (scope) => changed.add(scope);
      while (stored < 300) await storeAnother();
      const gone = held.filter((key16) => !catalogue.has(key16));
      expect(gone).not.toEqual([]);
      expect(gone.filter((key16) => !changed.has(key16))).toEqual([]);
      await pop.close();
    });
  });

  it('serves a response for one use without unloading more valuable ones, or announcing it again', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      const { inventory, utility, log } = pop.replicas.catalogue;
      const pages = Array.from({ length: 100 }, (_, n) => resource(`a.example/${n}`, ['news']));
      // Peers could not guess the fence that the responses get.
      await pop.purge(tag('news'));
      for (const { key, key16, site, tags } of pages)
        await pop.fetchedSmall({ key, key16, site, tags }, key.padEnd(20_000, '.'));
      const loaded = [...inventory];
      const { position } = log;
      const seen = { region: 'eu' as RegionId, bytes: 1, size: 20_000, clientPrefix: 1, shareable: true };
      utility.request(
        loaded.map(({ key16, site }) => ({ ...seen, key16, site, at: Date.now(), count: 100 })),
      );
      for (const { key16 } of pages) expect(await pop.replicas.load(key16, true)).toHaveLength(1);
      expect([...inventory]).toEqual(loaded);
      expect(log.position).toBe(position);
      await pop.close();
    });
  });

  it('writes the routine revalidations of a response once a minute, and at once after a soft purge', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      await pop.fetchedSmall(page, 'text');
      const isWritten = async (at: number, isRoutine = true) => {
        const [held] = await pop.replicas.load(page.key16);
        const before = pop.replicas.usage().diskBytes;
        const renewed = await pop.replicas.refresh(pop.begin(page), held!, [], at, at, isRoutine);
        expect(renewed?.receivedAt).toBe(at);
        return pop.replicas.usage().diskBytes > before;
      };
      const minute = 60_000 * Math.ceil(Date.now() / 60_000 + 1);
      expect(await isWritten(minute)).toBe(true);
      expect(await isWritten(minute + 1)).toBe(false);
      expect(await isWritten(minute + 2, false)).toBe(true);
      await pop.purge(url(page.key), { soft: true });
      expect(await isWritten(minute + 3)).toBe(true);
      expect(await isWritten(minute + 60_000)).toBe(true);
      await pop.close();
    });
  });

  it('applies purges to small responses that were not in memory', async () => {
    await restarted(
      async (pop) => {
        await pop.fetchedSmall(page, 'text');
        await pop.fetchedSmall(image, 'picture');
      },
      async (pop) => {
        await pop.purge(tag('news'));
        expect(await textsOf(pop, page.key16)).toEqual([]);
        expect(await textsOf(pop, image.key16)).toEqual(['picture']);
        await pop.purge(url(image.key), { soft: true });
        const [stale] = await pop.replicas.load(image.key16);
        expect(pop.replicas.validity(stale!)).toBe('stale');
      },
    );
  });

  it('stays within the budget with many small responses that have long keys', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      for (let n = 0; n < 3_000; n += 50)
        await Promise.all(
          Array.from({ length: 50 }, (_, i) =>
            pop.fetchedSmall(resource(`a.example/p?${n + i}${'x'.repeat(7_900)}`), 'not found'),
          ),
        );
      const { diskBytes, replicas } = pop.replicas.usage();
      expect(diskBytes).toBeLessThanOrEqual(10_000_000);
      expect(replicas).toBeLessThanOrEqual(1_280);
      expect(replicas).toBeGreaterThan(300);
      await pop.close();
    });
  });
});

describe('ReplicaStore with large responses', () => {
  it('leaves room for a small response after large ones have filled the budget', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      let most = 0;
      for (let n = 0; n < 60; n += 1) {
        await pop.fetched(resource(`a.example/${n}`), randomBytes(100_000 + 5_000 * n).toString('hex'));
        most = Math.max(most, pop.replicas.usage().diskBytes);
      }
      expect(most).toBeGreaterThan(9_000_000);
      expect(most + MAX_BODY_BYTES).toBeLessThan(10_000_000);
      await pop.close();
    });
  });

  it('keeps popular ones after small responses have filled the budget', async () => {
    await withDirectory(async (directory) => {
      const options = { directory, network: standaloneNetwork, alone: true, metrics: recorder() };
      const pop = await openPop(0, { ...options, contentBytes: 8_000_000 });
      const textOf = (bytes: number) => randomBytes(bytes).toString('base64');
      for (let n = 0; n < 250; n += 1) await pop.fetchedSmall(resource(`a.example/${n}`), textOf(45_000));
      const large = Array.from({ length: 10 }, (_, n) => resource(`a.example/large/${n}`));
      const seen = { region: 'eu' as RegionId, bytes: 1, size: 100_000, clientPrefix: 1, shareable: true };
      pop.replicas.catalogue.utility.request(
        large.map((one) => ({ ...seen, ...one, at: Date.now(), count: 100 })),
      );
      for (const one of large) {
        await pop.fetched(one, textOf(75_000));
        expect(pop.replicas.usage().diskBytes).toBeLessThanOrEqual(10_000_000);
      }
      expect(large.map(pop.validity)).toEqual(large.map(() => 'valid'));
      await pop.close();
    });
  });

  it('bounds memory and disk if many long URLs share one blob', async () => {
    await withDirectory(async (directory) => {
      const pop = await open(directory);
      const first = await pop.fetched(page, 'large'.repeat(20_000));
      for (let n = 0; n < 1_500; n += 50)
        await Promise.all(
          Array.from({ length: 50 }, (_, i) =>
            pop.replicas.store(pop.begin(resource(`a.example/p?${n + i}${'x'.repeat(7_900)}`)), first!),
          ),
        );
      expect(pop.replicas.catalogue.inventory.size).toBeLessThan(100);
      expect(pop.replicas.usage().diskBytes).toBeLessThanOrEqual(10_000_000);
      expect(pop.replicas.usage().replicas).toBeGreaterThan(300);
      await pop.close();
    });
  });

  it('leaves no record without a blob if replicas were purged while they were not in memory', async () => {
    const files = Array.from({ length: 120 }, (_, n) =>
      resource(`a.example/${n}${'x'.repeat(7_900)}`, ['news']),
    );
    await restarted(
      async (pop) => {
        await Promise.all(files.map((file) => pop.fetched(file, file.key)));
        await pop.purge(tag('news'));
      },
      async ({ replicas, blobs }) => {
        await replicas.scrubber.scrub({ readsBlobs: false });
        await replicas.deleteUnused(Number.POSITIVE_INFINITY);
        expect([blobs.usage().contents, replicas.usage().replicas]).toEqual([0, 0]);
      },
    );
  });

  it('keeps the blob of a replica that has left memory, until the replica is dropped', async () => {
    const files = Array.from({ length: 120 }, (_, n) => resource(`a.example/${n}${'x'.repeat(7_900)}`));
    await restarted(
      (pop) => Promise.all(files.map((file) => pop.fetched(file, file.key))),
      async ({ replicas, blobs }) => {
        const [loaded, dropped] = files.filter(({ key16 }) => replicas.get(key16).length === 0);
        expect(await replicas.load(loaded!.key16)).toMatchObject([{ key: loaded!.key }]);
        await replicas.drop(dropped!.key16, '');
        await replicas.deleteUnused(Number.POSITIVE_INFINITY);
        expect(blobs.usage().contents).toBe(119);
      },
    );
  });
});

describe('Scrubber', () => {
  it('drops purged replicas', async () => {
    await restarted(
      async (pop) => {
        await pop.fetchedSmall(page, 'text');
        await pop.fetchedSmall(image, 'picture');
        await pop.fetched(resource('a.example/large', ['news']), 'large'.repeat(50_000));
      },
      async (pop) => {
        await pop.purge(tag('news'));
        const report = await pop.replicas.scrubber.scrub({ readsBlobs: true });
        expect(report).toMatchObject({ damaged: 0, forbidden: 0 });
        expect(pop.replicas.usage().replicas).toBe(1);
        expect(await pop.replicas.scrubber.scrub({ readsBlobs: true })).toMatchObject({
          replicas: 1,
          purged: 0,
        });
      },
    );
  });

  it('drops and reports damaged replicas', async () => {
    const large = resource('a.example/large');
    const flipMiddleByte = async (directory: string, wanted: RegExp) => {
      const names = await readdir(directory, { recursive: true });
      const file = join(directory, names.find((name) => wanted.test(name)) ?? '');
      const bytes = await readFile(file);
      bytes[Math.floor(bytes.length / 2)]! ^= 1;
      await writeFile(file, bytes);
    };
    await restarted(
      async (pop) => {
        await pop.fetchedSmall(page, 'text'.repeat(200));
        await pop.fetched(large, 'large'.repeat(50_000));
      },
      async (pop) => {
        const damaged: Key16[] = [];
        pop.replicas.onDamage = (key16) => damaged.push(key16);
        const report = await pop.replicas.scrubber.scrub({ readsBlobs: true });
        expect(report.damaged).toBe(2);
        expect(damaged.sort()).toEqual([page.key16, large.key16].sort());
        expect(await pop.replicas.load(page.key16)).toEqual([]);
        expect(await pop.replicas.load(large.key16)).toEqual([]);
      },
      async (directory) => {
        await flipMiddleByte(join(directory, 'responses'), /\.log$/);
        await flipMiddleByte(join(directory, 'blobs'), /[0-9a-f]{64}/);
      },
    );
  });
});
