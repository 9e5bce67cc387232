import { describe, expect, it } from 'vitest';
import { NoticeStore } from '../../../../actors/invalidation/notice-store.ts';
import { type ErrorCode, PresageError } from '../../../../protocol/core/errors.ts';
import type { Database, TableSpec, TableWrite } from '../../../../protocol/core/ports/database.ts';
import { PurgeSet } from '../../../../protocol/purge/invalidation/purge-set.ts';
import { noticeSigner } from '../../../../protocol/purge/notices/notice.ts';
import { realClock, recorder, systemRandom, testLog } from '../../../integration/p2p/network/cluster.ts';
import { VirtualDisk } from '../../../sim/world/disk.ts';
import { keyOf, popOf, purgeAt, purgesOf, SITE, secretOf, url } from '../invalidation/pops.ts';

/** A clock whose timers fire without delay. */
const clock = { ...realClock, after: (_ms: number, fire: () => void) => realClock.after(0, fire) };

/** An in-memory database and witness. Writes to the database throw `refused`. */
class Disk implements Database {
  witness = new VirtualDisk();
  rows = new Map<string, Uint8Array>();
  refused: ErrorCode | undefined;

  table<V>(spec: TableSpec<V>) {
    const at = (key: string) => `${spec.name}/${key}`;
    const batch = async (writes: readonly TableWrite<V>[]) => {
      if (this.refused) throw new PresageError(this.refused);
      for (const write of writes) {
        if (write.type === 'put') this.rows.set(at(write.key), spec.encode(write.value));
        else this.rows.delete(at(write.key));
      }
    };
    return {
      name: spec.name,
      get: async (key: string) => {
        const row = this.rows.get(at(key));
        return row && spec.decode(row);
      },
      entries: () => this.#entries(spec, at('')),
      put: (key: string, value: V) => batch([{ type: 'put', key, value }]),
      del: (key: string) => batch([{ type: 'del', key }]),
      batch,
    };
  }

  async *#entries<V>(spec: TableSpec<V>, prefix: string): AsyncGenerator<[string, V]> {
    for (const [key, row] of this.rows)
      if (key.startsWith(prefix)) yield [key.slice(prefix.length), spec.decode(row)];
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}

const purgesIn = () => new PurgeSet({ self: popOf(1), secretOf });

const open = (disk: Disk, freeSpace = () => Promise.resolve()) =>
  NoticeStore.open(
    { self: popOf(1), sign: noticeSigner(keyOf(1)), kinds: [purgesIn()], alone: false },
    {
      database: disk,
      freeSpace,
      clock,
      log: testLog(),
      metrics: recorder(),
      disk: disk.witness.open({ clock, random: systemRandom, conditions: () => ({ minMs: 0, maxMs: 0 }) }),
    },
  );

/** Issues, writes and applies a purge, as the actor does. */
async function issue(store: NoticeStore, key: string, time: number): Promise<number> {
  const purges = store.ledger.prepare('purge', purgesIn().purgesFor(SITE, url(key), false), time);
  await store.write(purges, []);
  for (const purge of purges) store.ledger.apply(purge);
  return purges[0]!.seq;
}

describe('NoticeStore', () => {
  it('completes a write that is queued just as another finishes', async () => {
    const store = await open(new Disk());
    const peer = purgesOf(2);
    const [first, second] = [purgeAt(peer, url('a/1')), purgeAt(peer, url('a/2'))];
    await store.write([first], []).then(() => store.write([second], [first]));
    await store.flush();
    expect(store.unwritten()).toEqual([]);
  });

  it('deletes replaced notices that an earlier run has left on disk', async () => {
    const disk = new Disk();
    const peer = purgesOf(2);
    const [first, second] = [purgeAt(peer, url('a/1'), { time: 1 }), purgeAt(peer, url('a/1'), { time: 2 })];
    await (await open(disk)).write([first, second], []);
    const store = await open(disk);
    await store.flush();
    const isStored = ({ id }: typeof first) => [...disk.rows.keys()].some((key) => key.endsWith(id));
    expect([isStored(first), isStored(second)]).toEqual([false, true]);
    expect((await open(disk)).damaged).toBe(false);
  });

  /** Issues two purges, then resets the database to its state between them. */
  async function withLostPurge() {
    const disk = new Disk();
    const store = await open(disk);
    await issue(store, 'a/kept', 1_000);
    const before = new Map(disk.rows);
    await issue(store, 'a/lost', 2_000);
    disk.rows = before;
    return { disk, lost: [...store.ledger.list()].slice(1) };
  }

  it('detects a lost write that leaves the database consistent', async () => {
    const store = await open((await withLostPurge()).disk);
    expect([store.damaged, store.ledger.lastOwnSeq]).toEqual([true, 2_000]);
  });

  it('stays damaged across restarts until it is repaired', async () => {
    const { disk } = await withLostPurge();
    await issue(await open(disk), 'a/later', 3_000);
    const store = await open(disk);
    expect([store.damaged, store.hasOwnPurges]).toEqual([true, false]);
    store.repaired('peers');
    await store.flush();
    expect((await open(disk)).damaged).toBe(false);
  });

  it('recognizes when peers have returned its own purges', async () => {
    const { disk, lost } = await withLostPurge();
    const store = await open(disk);
    expect(store.hasOwnPurges).toBe(false);
    await store.write(lost, []);
    expect(store.hasOwnPurges).toBe(true);
  });

  it('replaces a lost witness', async () => {
    const disk = new Disk();
    await issue(await open(disk), 'a/1', 1_000);
    disk.witness = new VirtualDisk();
    expect((await open(disk)).damaged).toBe(false);
    disk.rows.clear();
    expect((await open(disk)).damaged).toBe(true);
  });

  it.each(['STORE_FULL', 'STORE_IO'] as const)('reports %s until a probe succeeds', async (code) => {
    const disk = new Disk();
    const store = await open(disk);
    disk.refused = code;
    await expect(issue(store, 'a/1', 1_000)).rejects.toMatchObject({ code });
    expect(store.writeFailure).toBe(code);
    disk.refused = undefined;
    store.probe();
    await store.flush();
    expect(store.writeFailure).toBeUndefined();
  });

  it('evicts content instead of refusing a purge on a full disk', async () => {
    const disk = new Disk();
    const store = await open(disk, async () => {
      disk.refused = undefined;
    });
    disk.refused = 'STORE_FULL';
    expect(await issue(store, 'a/1', 1_000)).toBe(1_000);
  });
});
