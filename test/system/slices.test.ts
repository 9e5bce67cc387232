import { randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import { HEAD_BYTES } from '../../protocol/core/slices.ts';
import { until } from '../e2e/daemon.ts';
import { MIB } from '../support/file-origin.ts';
import {
  download,
  HOST,
  pulledBytes,
  streamedBytes,
  tagOf,
  untilStored,
  withCluster,
} from './video-cluster.ts';

/** A site that excludes a PoP makes the others suspicious of its offers for blobs that they already have. */
const CLOSED_SITE =
  '[[sites]]\nid = "closed"\nhosts = ["closed.example"]\norigin = "http://127.0.0.1:1"\nallow = ["pop1"]';

/** The test counts the bytes of the origin. Only `"home"` promises that each is sent once. */
const SITE = `warm = false\nshield = "home"\n${CLOSED_SITE}`;

it('mirrors, completes, purges and updates a file in slices', { timeout: 300_000 }, () =>
  withCluster(3, { epoch: '1s', site: SITE }, async ({ origin, pops, newPath }) => {
    const [, pop] = pops;
    const path = newPath();
    const url = HOST + path;
    const film = origin.put(path, randomBytes(10 * MIB), '"a"');
    const start = (at = pop, file = film) =>
      download(at, path, file.subarray(0, 2 * MIB), `0-${2 * MIB - 1}`);

    // Viewers who leave early cause copies of the start only.
    for (let viewer = 0; viewer < 10; viewer++) await start();
    await untilStored(pops, path, 2);
    for (const each of pops) expect(await start(each)).toContain('hit');
    // Another PoP may copy the first range before it learns who stores it.
    const repeated = origin.sentBytes - 2 * MIB;
    expect(repeated).toBeLessThanOrEqual(2 * MIB);
    expect(await tagOf(pop, path)).toMatchObject({ size: film.length, slices: 10, storedSlices: 2 });
    const { replicas } = await pop.rpc<{ replicas: { key: string }[] }>('replicas', {
      prefix: url,
      slices: true,
    });
    expect(replicas.map(({ key }) => key).sort()).toEqual([url, `${url}#0`, `${url}#1`]);

    /** Downloads a version at the first PoP, and waits until the others know that it has all slices. */
    async function spread(version: Buffer): Promise<void> {
      await download(pops[0], path, version);
      await untilStored([pops[0]], path, 10);
      const listed = await pops[0].rpc<{ replicas: { key16: string }[] }>('replicas', {
        prefix: url,
        slices: true,
      });
      for (const each of pops.slice(1))
        for (const { key16 } of listed.replicas)
          await until(
            'the slice is announced',
            async () =>
              (await each.rpc<{ holders: unknown[] }>('tag', { resource: key16 })).holders.length > 0,
          );
    }

    // After a soft purge, slices stay valid, also for other PoPs.
    await spread(film);
    await pop.rpc('purge', { url, soft: true, wait: true });
    await download(pop, path, film);
    expect(origin.sentBytes).toBe(film.length + repeated);

    // A hard purge covers the slices, even if the origin keeps its ETag. Unchanged ones are not pulled again.
    for (const each of pops) await download(each, path, film);
    await untilStored(pops, path, 10);
    const changed = origin.put(path, Buffer.from(film).fill(0, MIB, MIB + 100), '"a"');
    // Measured times decide whether a parent streams instead, which names no hash in advance.
    const byHash = async () => (await pulledBytes(pop)) - (await streamedBytes(pop));
    const before = await byHash();
    // A PoP that knows of a purge before the parent would make its copies from the origin.
    await pops[0].rpc('purge', { url, wait: true });
    await spread(changed);
    await download(pop, path, changed);
    expect((await byHash()) - before).toBeLessThan(MIB + 2 * HEAD_BYTES);
    expect(origin.sentBytes).toBeLessThan(2 * film.length + repeated + 3 * MIB);

    // An announcement completes a file of which only a part is stored.
    const next = newPath();
    await download(pop, next, origin.put(next, randomBytes(5 * MIB)).subarray(0, 2), '0-1');
    await pop.rpc('announce', { url: HOST + next, at: Date.now() });
    await untilStored(pops, next, 5);
  }),
);
