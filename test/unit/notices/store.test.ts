import { describe, expect, it } from 'vitest';
import { NoticeStore } from '../../../actors/storage/notice-store.ts';
import { PurgeSet } from '../../../protocol/invalidation/purge-set.ts';
import { noticeSigner } from '../../../protocol/notices/notice.ts';
import type { Database, TableSpec, TableWrite } from '../../../protocol/ports/database.ts';
import { recorder, testLog } from '../../integration/network/cluster.ts';
import { keyOf, popOf, purgeAt, purgesOf, SITE, secretOf, url } from '../invalidation/pops.ts';

/** An in-memory database that counts writes by table, and fails those to the table `refused`. */
class Disk implements Database {
  readonly writes = new Map<string, number>();
  readonly rows = new Map<string, Uint8Array>();
  refused: string | undefined;

  table<V>(spec: TableSpec<V>) {
    const at = (key: string) => `${spec.name}/${key}`;
    const batch = async (writes: readonly TableWrite<V>[]) => {
      this.writes.set(spec.name, (this.writes.get(spec.name) ?? 0) + 1);
      if (this.refused === spec.name) throw new Error('the disk is full');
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

const open = (disk: Disk) =>
  NoticeStore.open(
    { self: popOf(1), sign: noticeSigner(keyOf(1)), kinds: [purgesIn()], alone: false },
    { database: disk, log: testLog(), metrics: recorder() },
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

  it('writes its last sequence number only when it has changed', async () => {
    const disk = new Disk();
    const store = await open(disk);
    const peer = purgesOf(2);
    for (let i = 0; i < 5; i += 1) await store.write([purgeAt(peer, url(`a/${i}`))], []);
    expect(disk.writes.get('notices')).toBe(5);
    expect(disk.writes.get('meta')).toBeUndefined();
    const seq = await issue(store, 'a/own', 1_000);
    await store.write([purgeAt(peer, url('a/last'))], []);
    expect(disk.writes.get('meta')).toBe(1);
    const again = await open(disk);
    expect(again.damaged).toBe(false);
    expect(again.ledger.lastOwnSeq).toBe(seq);
    await again.write([purgeAt(peer, url('a/after'))], []);
    expect(disk.writes.get('meta')).toBe(1);
  });

  it('retries a failed write of its sequence number with the next write', async () => {
    const disk = new Disk();
    const store = await open(disk);
    const peer = purgesOf(2);
    disk.refused = 'meta';
    const seq = await issue(store, 'a/own', 1_000);
    disk.refused = undefined;
    await store.write([purgeAt(peer, url('a/1'))], []);
    expect(disk.writes.get('meta')).toBe(2);
    disk.rows.delete([...disk.rows.keys()].find((key) => key.includes(popOf(1)))!);
    expect((await open(disk)).ledger.lastOwnSeq).toBe(seq);
  });
});
