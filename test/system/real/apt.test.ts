import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../programs.ts';
import { APT_PROGRAMS, type AptRepository, PACKAGES, startAptRepository } from './programs/apt.ts';
import { Site } from './site.ts';
import { Stage } from './stage.ts';

describe.runIf(installed(...APT_PROGRAMS)).each([
  { name: 'apt', flags: [], isCached: false },
  { name: 'apt, heuristic', flags: ['--http-heuristic', '0.1'], isCached: true },
])('$name', ({ name, flags, isCached }) => {
  const stage = new Stage();
  let repository: AptRepository;
  let site: Site;
  beforeAll(async () => {
    repository = await startAptRepository(stage);
    site = await Site.start(stage, { port: repository.port, epoch: '2s', flags });
  });
  afterAll(() => stage.close());

  async function install(url: string) {
    const apt = repository.client(url);
    await apt.update();
    return apt.download();
  }

  it('installs 41 packages, and adds no load the second time', async () => {
    const { second } = await site.runs(name, async ({ url }) =>
      expect(await install(url)).toHaveLength(PACKAGES.length),
    );
    expect(second.clients).toBe(PACKAGES.length + 2);
    // apt asks for the two indexes to be revalidated.
    if (isCached) expect(second.origin, second.listing).toBeLessThanOrEqual(2);
  });

  it('gets a new version at every PoP, with indexes that match', async () => {
    await repository.publish(['app'], 2);
    for (const pop of site.cluster.pops.keys())
      expect(await install((await site.visitor(pop)).url)).toContain('app_2_amd64.deb');
  });
});
