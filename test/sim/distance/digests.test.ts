import { afterEach, describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { Digest, digestPageOf, TAGS_PER_PAGE } from '../../../protocol/replication/catalogue/digests.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

let cluster: DistantCluster;
afterEach(() => cluster.stop());

/** Lets the neighbor store a file without announcing it, as in a large cluster. */
async function storeQuietly(site: Partial<Site>) {
  cluster = await DistantCluster.start({ shield: 'off', ...site });
  const { catalogue } = cluster.running(NEIGHBOR).store.replicas;
  Object.defineProperty(catalogue.versions, 'size', { value: 100_000 });
  await cluster.get('/a~1000', NEIGHBOR);
  await cluster.wait(15_000);
  return [...catalogue.inventory][0]!.key16;
}
const holdingsAt = (pop: number) => cluster.running(pop).store.replicas.catalogue.peers;

describe('A digest', () => {
  it('leads an allowed peer to a file that was never announced, until it is withdrawn', async () => {
    const key16 = await storeQuietly({ allow: ['pop-1', 'pop-2'] });
    expect(holdingsAt(FAR).holders(key16)).toEqual([]);
    expect(holdingsAt(NEAR).likelyHolders(tagOf(key16))).toEqual([]);
    expect(await cluster.get('/a~1000', FAR)).toMatchObject([{ source: 'peer', isWhole: true }]);
    await cluster.purge(1_000);
    expect(holdingsAt(FAR).likelyHolders(tagOf(key16))).toEqual([]);
  });

  it('has every file and few others, and a wrong guess only delays a miss', async () => {
    await storeQuietly({});
    const random = seededRandom(1);
    const draw = () => Array.from({ length: 10_000 }, () => random.uint32() % TAGS_PER_PAGE);
    const [tags, digest] = [draw(), new Digest(cluster.pop(NEIGHBOR).id)];
    digest.setPage(0, digestPageOf(tags));
    expect(tags.every((tag) => digest.has(tag))).toBe(true);
    expect(draw().filter((tag) => digest.has(tag)).length).toBeLessThan(80);
    digest.shrinkTo(digest.bytes - 1);
    expect([digest.bytes, digest.has(tags[0]!)]).toEqual([0, false]);
    for (const wrong of holdingsAt(FAR).digests) wrong.has = () => true;
    expect(await cluster.get('/b~1000', FAR)).toMatchObject([{ source: 'origin', isWhole: true }]);
    expect(cluster.calls.get('replica')).toBe(1);
  });
});
