import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../support/programs.ts';
import { buildImage, REGISTRY_PROGRAMS, skopeo, startRegistry } from './programs/registry.ts';
import { hitsOf, Site, untilCopied } from './site.ts';
import { Stage } from './stage.ts';

describe.runIf(installed(...REGISTRY_PROGRAMS))('skopeo with a container registry', () => {
  const stage = new Stage();
  let site: Site;
  beforeAll(async () => {
    site = await Site.start(stage, { port: await startRegistry(stage), epoch: '2s' });
  });
  afterAll(() => stage.close());

  async function push(name: string) {
    const image = await buildImage(stage);
    await skopeo(stage, (await site.visitor()).host).push(image, name);
    return image;
  }

  it('pushes and pulls an image, and the second pull gets its blobs from the PoP', async () => {
    const { hashes } = await push('team/app:v1');
    const { second } = await site.runs('skopeo', async ({ host }) =>
      expect(await skopeo(stage, host).pull('team/app:v1')).toEqual(hashes),
    );
    // All but the manifest are blobs.
    expect(second.origin, second.listing).toBeLessThanOrEqual(second.clients - (hashes.length - 1));
  });

  it('has a pushed image at every PoP before its first pull, with the preset', async () => {
    await site.adopt('oci', 'authorize = "origin"');
    const { pops } = site.cluster;
    const [way, image] = [await site.visitor(), await buildImage(stage)];
    await skopeo(stage, way.host).push(image, 'team/new:v1');
    await untilCopied(
      pops,
      image.blobs.map((blob) => `${way.url}/v2/team/new/${blob}`),
    );
    for (const pop of pops.keys()) {
      site.move(way, pop);
      const before = await hitsOf(pops);
      expect(await skopeo(stage, way.host).pull('team/new:v1')).toEqual(image.hashes);
      await expect.poll(() => hitsOf(pops)).toBeGreaterThanOrEqual(before + image.blobs.length);
    }
    const downloads = async () =>
      (await site.fetches()).filter(
        ({ method, target }) => method === 'GET' && target.includes('/new/blobs/sha256'),
      );
    await expect.poll(downloads).toHaveLength(image.blobs.length);
  });
});
