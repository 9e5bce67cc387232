import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../programs.ts';
import { buildImage, REGISTRY_PROGRAMS, skopeo, startRegistry } from './programs/registry.ts';
import { Site } from './site.ts';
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

  it('follows a tag that has moved, at every PoP', async () => {
    const { hashes } = await push('team/app:v1');
    for (const pop of site.cluster.pops.keys())
      expect(await skopeo(stage, (await site.visitor(pop)).host).pull('team/app:v1')).toEqual(hashes);
  });
});
