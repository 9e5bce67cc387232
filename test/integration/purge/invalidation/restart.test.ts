import { fork } from 'node:child_process';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Level } from 'level';
import { describe, expect, it } from 'vitest';
import { standaloneNetwork } from '../../../../node/cluster/standalone.ts';
import { plainReplica } from '../../../../protocol/replication/catalogue/held-replica.ts';
import { elapse } from '../../../support/real-time.ts';
import { resource, tag, url } from '../../../unit/purge/invalidation/pops.ts';
import { recorder, until } from '../../p2p/network/cluster.ts';
import { type ChildReport, named } from './killed.ts';
import { openPop, withDirectory } from './pop.ts';

const RUNS = 4;
const page = resource('a.example/page', ['news']);
const other = resource('a.example/other');

const alone = (directory: string) =>
  ({
    directory,
    network: standaloneNetwork,
    alone: true,
    cutOff: 'revalidate',
    metrics: recorder(),
  }) as const;

describe('A killed PoP', () => {
  it('loses no version or purge that it reported as durable', async () => {
    await withDirectory(async (directory) => {
      const newest = new Map<string, string[]>();
      const purges: Extract<ChildReport, { kind: 'purged' }>[] = [];
      for (let run = 0; run < RUNS; run += 1) {
        await runUntilKilled(directory, run, (report) => {
          if (report.kind === 'purged') purges.push(report);
          else newest.set(report.name, [...(newest.get(report.name) ?? []), report.content]);
        });
        const pop = await openPop(0, alone(directory));
        try {
          expect(pop.notices.damaged).toBe(false);
          for (const { name, seq } of purges) {
            const fence = pop.purges.fenceAt(pop.purges.ordinal, pop.purges.handle(named(name)));
            expect(fence.get(pop.self), `purge of ${name}`).toBeGreaterThanOrEqual(seq);
          }
          for (const [name, contents] of newest) {
            const held = pop.replicas.get(named(name).key16)[0];
            const version = pop.replicas.catalogue.versions.get(named(name).key16);
            // The replica is the last one reported, or a later one that the child could not report before the kill.
            expect(held, name).toBeDefined();
            expect(contents.slice(0, -1)).not.toContain(held!.content);
            // After a kill between writing the version and its replica, the older replica must be revalidated.
            if (version?.content !== held!.content) {
              expect(contents).not.toContain(version?.content);
              expect(pop.replicas.validity(held!)).toBe('stale');
            }
            expect(pop.blobs.has(held!.content)).toBe(true);
          }
          const seqs = purges.map(({ seq }) => seq);
          expect(new Set(seqs).size).toBe(seqs.length);
        } finally {
          await pop.close();
        }
      }
      expect(purges.length).toBeGreaterThan(RUNS);
      expect(newest.size).toBeGreaterThan(RUNS);
    });
  });
});

async function runUntilKilled(
  directory: string,
  run: number,
  onReport: (report: ChildReport) => void,
): Promise<void> {
  const child = fork(join(import.meta.dirname, 'killed.ts'), ['run', directory, String(run)]);
  let count = 0;
  const ended = new Promise<void>((resolve) => child.once('close', () => resolve()));
  child.on('message', (report: ChildReport) => {
    count += 1;
    onReport(report);
  });
  try {
    await until('the child is at work', () => count > 20, 90_000);
    await elapse(20 * run, 'chance');
  } finally {
    child.kill('SIGKILL');
    await ended;
  }
}

describe('A restarted PoP', () => {
  it('restores replicas, versions, purges and sequence numbers', async () => {
    await withDirectory(async (directory) => {
      let pop = await openPop(0, alone(directory));
      const old = pop.begin(page);
      const stored = await pop.fetched(page, 'page');
      await pop.fetched(other, 'other');
      const { seq } = await pop.purge(tag('news'), { soft: true });
      await pop.close();
      pop = await openPop(0, alone(directory));
      try {
        expect([pop.validity(page), pop.validity(other)]).toEqual(['stale', 'valid']);
        expect(plainReplica(pop.replicas.get(page.key16)[0]!)).toEqual(plainReplica(stored!));
        expect(pop.replicas.catalogue.metadataOf(page.key16)).toMatchObject({ labels: ['news'] });
        expect((await pop.purge(url(other.key))).seq).toBeGreaterThan(seq);
        expect(pop.validity(other)).toBe('absent');
        expect(old.ordinal).toBe(1);
      } finally {
        await pop.close();
      }
    });
  });

  it('revalidates stored responses if a purge record is damaged', async () => {
    await withDirectory(async (directory) => {
      let pop = await openPop(0, alone(directory));
      await pop.fetched(page, 'page');
      await pop.purge(url(other.key));
      await pop.close();
      await damage(directory, '03', (key) => !key.endsWith('~'));
      pop = await openPop(0, alone(directory));
      try {
        expect(pop.notices.wasDamaged).toBe(true);
        expect(pop.validity(page)).toBe('stale');
        // New purges can still be issued.
        expect((await pop.purge(url(other.key))).seq).toBeGreaterThan(0);
      } finally {
        await pop.close();
      }
    });
  });

  it('loses only the damaged replica, and deletes unreferenced blobs', async () => {
    await withDirectory(async (directory) => {
      let pop = await openPop(0, alone(directory));
      await pop.fetched(page, 'page');
      await pop.fetched(other, 'other');
      const orphan = await pop.blobs.put(Buffer.from('orphan'));
      await pop.close();
      await damageResponse(join(directory, 'responses'), page.key16);
      await damage(directory, '02', (key) => key.includes(other.key16));
      pop = await openPop(0, alone(directory));
      try {
        expect([pop.validity(page), pop.validity(other)]).toEqual(['absent', 'valid']);
        expect(pop.replicas.catalogue.versions.get(other.key16)).toBeDefined();
        await pop.replicas.deleteUnused(Number.POSITIVE_INFINITY);
        expect(pop.blobs.has(orphan)).toBe(false);
        expect(pop.blobs.usage().contents).toBe(1);
      } finally {
        await pop.close();
      }
    });
  });

  it('evicts replicas and their blobs to fit a lower budget', async () => {
    await withDirectory(async (directory) => {
      let pop = await openPop(0, alone(directory));
      for (let i = 0; i < 10; i += 1) await pop.fetched(named(String(i)), `${i}`.repeat(100_000));
      await pop.close();
      pop = await openPop(0, { ...alone(directory), budgetBytes: 350_000 });
      try {
        await expect.poll(() => pop.replicas.usage().diskBytes).toBeLessThan(350_000);
        expect([pop.replicas.usage().replicas, pop.blobs.usage().contents]).toEqual([3, 3]);
        await pop.replicas.freeSpace(150_000, 0);
        expect(pop.replicas.catalogue.inventory.size).toBe(1);
        expect(pop.blobs.usage().contents).toBe(1);
      } finally {
        await pop.close();
      }
    });
  });
});

/** Flips a byte in the records of one table. */
async function damage(directory: string, prefix: string, chosen: (key: string) => boolean): Promise<void> {
  const store = new Level<string, Uint8Array>(join(directory, 'db'), { valueEncoding: 'view' });
  await store.open();
  let count = 0;
  for await (const [key, value] of store.iterator()) {
    if (!key.startsWith(prefix) || !chosen(key)) continue;
    const changed = value.slice();
    changed[changed.length - 1] = changed.at(-1)! ^ 0xff;
    await store.put(key, changed, { sync: true });
    count += 1;
  }
  await store.close();
  expect(count).toBeGreaterThan(0);
}

/** Flips a byte of the record of a response. */
async function damageResponse(directory: string, key16: string): Promise<void> {
  for (const name of (await readdir(directory)).filter((file) => file.endsWith('.log'))) {
    const bytes = await readFile(join(directory, name));
    const at = bytes.indexOf(Buffer.from(key16, 'hex'));
    if (at < 0) continue;
    bytes[at + 60]! ^= 1;
    await writeFile(join(directory, name), bytes);
  }
}
