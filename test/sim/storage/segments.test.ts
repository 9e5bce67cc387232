import { createHash } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import { SegmentStore } from '../../../node/storage/segments/store.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Entry, EntryKey } from '../../../protocol/core/ports/entries.ts';
import { type Random, seededRandom } from '../../../protocol/core/ports/random.ts';
import { usePolicy } from '../../support/entry-policy.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { lifeClock, ProcessLife, VirtualClock } from '../world/clock.ts';
import { VirtualDisk } from '../world/disk.ts';
import { SeededDraws } from '../world/random.ts';

const SECRET = new Uint8Array(32).fill(7);
const RESOURCES = 60;
const WRITERS = 6;
const hex = (n: number) => createHash('sha256').update(String(n)).digest('hex');
/** The first eight resources share a tag, and the first two share the whole hash. */
const resourceOf = (n: number) =>
  ((n < 8 ? 'abababab' : hex(n).slice(0, 8)) + (n < 2 ? 'cdcd' : '') + hex(n)).slice(0, 32) as Key16;
const keyOf = (resource: number, variant: number): EntryKey =>
  resourceOf(resource) + (variant === 0 ? '' : hex(variant).slice(0, 16));

/** The changes of one key. Each write or deletion has the next version number. */
interface History {
  /** Highest version of a change that was begun, and of one that was acknowledged. */
  begun: number;
  acknowledged: number;
  /** Highest version that survives a power failure. */
  durable: number;
  readonly deletions: Set<number>;
}

class World {
  readonly clock = new VirtualClock();
  readonly disk = new VirtualDisk();
  readonly random: Random;
  readonly draws: SeededDraws;
  readonly histories = new Map<EntryKey, History>();
  readonly budgetBytes: number;
  refuses = false;
  life = new ProcessLife();

  constructor(seed: number, budgetBytes: number) {
    this.random = seededRandom(seed);
    this.draws = new SeededDraws(seed + 1);
    this.budgetBytes = budgetBytes;
  }

  async open(): Promise<SegmentStore> {
    this.life = new ProcessLife();
    const clock = lifeClock(this.life, this.clock, () => 0);
    const conditions = () => ({ minMs: 0.5, maxMs: 5 });
    let store: SegmentStore | undefined;
    void SegmentStore.open({
      folders: [this.disk.open({ clock, random: this.random, conditions, refuses: () => this.refuses })],
      clock,
      random: this.random,
      log: silentLog,
      metrics: new CountingMetrics(),
      secret: SECRET,
      capacity: 4_000,
      disks: new DiskSet([this.budgetBytes]),
      policy: usePolicy,
    }).then((opened) => {
      store = opened;
    });
    await this.clock.runSettled(10_000, () => store !== undefined);
    return store!;
  }

  /** Runs virtual time until a promise is settled. */
  async settle<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const settled = () => {
      isSettled = true;
    };
    promise.then(settled, settled);
    await this.clock.runSettled(100_000, () => isSettled);
    return promise;
  }

  historyOf(key: EntryKey): History {
    let history = this.histories.get(key);
    if (!history) {
      history = { begun: 0, acknowledged: 0, durable: 0, deletions: new Set([0]) };
      this.histories.set(key, history);
    }
    return history;
  }

  /** One writer changes only keys of its own, so the order of their versions is known. */
  async write(store: SegmentStore, writer: number): Promise<void> {
    for (;;) {
      const resource = writer + WRITERS * this.draws.between(0, RESOURCES / WRITERS);
      const key = keyOf(resource, this.draws.between(0, 3));
      const history = this.historyOf(key);
      const version = ++history.begun;
      const isDeletion = this.draws.chance(0.2);
      if (isDeletion) history.deletions.add(version);
      const before = [...this.histories.values()].map((other) => [other, other.acknowledged] as const);
      const isEncrypted = this.draws.chance(0.3);
      await (isDeletion
        ? store.delete(key)
        : store.put(key, Buffer.from(String(version)), bodyOf(key, version), { isEncrypted }));
      history.acknowledged = version;
      if (!isDeletion) continue;
      // A deletion is acknowledged after fsync, and the log has one order.
      history.durable = version;
      for (const [other, acknowledged] of before) other.durable = Math.max(other.durable, acknowledged);
    }
  }
}

/** Up to 20 kB. Every second body cannot be compressed. */
function bodyOf(key: EntryKey, version: number): Buffer {
  const seed = `${key} ${version}`;
  const outputLength = (createHash('sha256').update(seed).digest().readUInt16LE() % 20_000) + 1;
  if (version % 2 === 0) return Buffer.alloc(outputLength, seed);
  return createHash('shake256', { outputLength }).update(seed).digest();
}

/** Checks every key against its history. Returns the number of entries found. */
async function check(world: World, store: SegmentStore, isPowerLost: boolean, mayEvict: boolean) {
  const keys = [...world.histories.keys()];
  const resources = [...new Set(keys.map((key) => key.slice(0, 32) as Key16))];
  const entries = (await world.settle(Promise.all(resources.map((key16) => store.get(key16))))).flat();
  let found = 0;
  for (const [key, history] of world.histories) {
    const entry: Entry | undefined = entries.find((candidate) => candidate.key === key);
    const least = isPowerLost ? history.durable : history.acknowledged;
    const deletion = Math.max(...[...history.deletions].filter((at) => at <= least));
    if (entry) {
      found += 1;
      const version = Number(Buffer.from(entry.record).toString());
      expect(Buffer.from(entry.body).equals(bodyOf(key, version))).toBe(true);
      expect(version, `${key} was deleted`).toBeGreaterThan(deletion);
      expect(version).toBeLessThanOrEqual(history.begun);
      if (!mayEvict) expect(version, `${key} was replaced`).toBeGreaterThanOrEqual(least);
      history.acknowledged = version;
    } else if (!mayEvict && !isReplaced(key)) {
      const isDeleted = deletion === least || history.deletions.has(history.begun);
      expect(isDeleted, `${key} is missing`).toBe(true);
      history.deletions.add(history.begun);
      history.acknowledged = history.begun;
    }
    history.durable = Math.min(history.acknowledged, history.begun);
    // Changes that the crash prevented never happened.
    for (const at of history.deletions) if (at > history.acknowledged) history.deletions.delete(at);
  }
  return found;
}

/** Keys with the same 48 bits replace each other. */
const isReplaced = (key: EntryKey): boolean => key.startsWith('ababababcdcd');

const cases = [
  { name: 'with room for all entries', budgetBytes: 256 << 20, mayEvict: false },
  { name: 'with room for some entries', budgetBytes: 2 << 20, mayEvict: true },
];

describe.each(cases)('SegmentStore $name', ({ budgetBytes, mayEvict }) => {
  it.each([true, false])(
    'returns no damaged or deleted entries after crashes (power failure: %s)',
    async (isPowerLost) => {
      for (let seed = 1; seed <= 5; seed += 1) {
        const world = new World(seed, budgetBytes);
        let found = 0;
        for (let life = 0; life < 6; life += 1) {
          const store = await world.open();
          await world.settle(store.loaded);
          if (life > 0) found += await check(world, store, isPowerLost, mayEvict);
          for (let writer = 0; writer < WRITERS; writer += 1) void world.write(store, writer);
          await world.clock.runSettled(world.draws.between(10, 600));
          world.life.end();
          world.disk.crash(world.random, isPowerLost);
        }
        expect(found).toBeGreaterThan(50);
      }
    },
  );
});
