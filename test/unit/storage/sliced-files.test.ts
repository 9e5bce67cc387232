import { describe, expect, it } from 'vitest';
import { SlicedFiles } from '../../../actors/services/storage/sliced-files.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { type Key16, key16Of, type ResourceKey, type SiteId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { SLICE_BYTES, sliceKey } from '../../../protocol/core/slices.ts';
import { VirtualDatabase } from '../../sim/world/database.ts';

const SECRET = new Uint8Array(32);
const idOf = (key: string) => key16Of(key as ResourceKey, SECRET);

function sliceIn(key: string, slices = 9, index = 5) {
  const file = {
    key: key as ResourceKey,
    size: slices * SLICE_BYTES,
    validator: '"1"',
    coding: 'identity',
    variant: '',
  };
  return { key: sliceKey({ file, index }), site: 'a' as SiteId };
}

async function* nothing(): AsyncGenerator<Replica> {
  yield* [];
}

/** A store that survives the restarts of its list. */
function storeOf() {
  const disk = new VirtualDatabase();
  const stored = new Set<Key16>();
  async function start(replicas: () => AsyncGenerator<Replica> = nothing) {
    const conditions = () => ({ minMs: 0, maxMs: 0 });
    const files = new SlicedFiles({
      database: disk.open({ clock: systemClock, random: seededRandom(1), conditions }),
      secretOf: () => SECRET,
      has: (key16) => stored.has(key16),
      isDiskAway: () => false,
      yieldTurn: async () => undefined,
    });
    await files.open(replicas());
    return files;
  }
  return { stored, start };
}

describe('SlicedFiles', () => {
  it('knows a URL by a slice without a head, also after a restart, until its purge', async () => {
    const { start } = storeOf();
    const first = await start();
    first.note(sliceIn('a/film'));
    await first.close();
    const second = await start();
    expect([second.has(idOf('a/film')), second.has(idOf('a/page'))]).toEqual([true, false]);
    second.forget(idOf('a/film'));
    await second.close();
    expect((await start()).has(idOf('a/film'))).toBe(false);
  });

  it('counts each stored URL until it has listed the store of an earlier release', async () => {
    const { start, stored } = storeOf();
    const read = Promise.withResolvers<void>();
    stored.add(idOf('a/page'));
    const files = await start(async function* () {
      await read.promise;
      yield sliceIn('a/film') as Replica;
    });
    expect(files.has(idOf('a/page'))).toBe(true);
    read.resolve();
    await expect.poll(() => [files.has(idOf('a/page')), files.has(idOf('a/film'))]).toEqual([false, true]);
  });

  it.each([9, 20_000])(
    'forgets a URL whose %i slices have all been evicted, and no other',
    async (slices) => {
      const { start, stored } = storeOf();
      const first = await start();
      for (const key of ['a/kept', 'a/evicted']) first.note(sliceIn(key, slices));
      stored.add(idOf(sliceIn('a/kept', slices, 4).key));
      await first.close();
      const second = await start();
      for (let n = 0; n < 20; n += 1) second.note(sliceIn(`a/${n}`));
      await second.close();
      expect([second.has(idOf('a/kept')), second.has(idOf('a/evicted'))]).toEqual([true, false]);
    },
  );
});
