import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { VirtualDatabase } from '../../sim/world/database.ts';
import { virtualMarkers } from '../../support/virtual-markers.ts';

/** Marks URLs, and returns the numbers of those that have their own marker after a restart. */
async function survivors(count: number, capacity: number) {
  const disk = new VirtualDatabase();
  const before = virtualMarkers(capacity, disk);
  const urls = Array.from({ length: count }, (_, url) => url);
  for (const url of urls) {
    before.update(`/${url}`, () => ({ names: [], withheld: [], isMatched: false, pausedUntil: url }));
    if (url % 250 === 0) await sleep(1);
  }
  await before.get(`/${count - 1}`);
  for (const _ of [1, 2, 3]) await sleep(1);
  const after = virtualMarkers(capacity, disk);
  const found = await Promise.all(urls.map((url) => after.get(`/${url}`)));
  return urls.filter((url) => found[url]?.pausedUntil === url);
}

describe('Markers', () => {
  it('keep 20,000 URLs across a restart', async () => {
    expect((await survivors(20_000, 1_000_000)).length).toBe(20_000);
  });

  it('drop the oldest ones when there are more than the store has room for', async () => {
    const kept = await survivors(2_000, 80);
    expect(kept.length).toBe(200);
    expect(kept.at(-80)).toBe(1_920);
  });
});
