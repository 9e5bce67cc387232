import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../support/programs.ts';
import { APT_PROGRAMS, type AptRepository, debOf, PACKAGES, startAptRepository } from './programs/apt.ts';
import type { Relay } from './relay.ts';
import { hitsOf, Site, untilCopied, untilWatched } from './site.ts';
import { Stage } from './stage.ts';

describe.runIf(installed(...APT_PROGRAMS))('apt with heuristic lifetimes', () => {
  const stage = new Stage();
  let repository: AptRepository;
  let site: Site;
  beforeAll(async () => {
    repository = await startAptRepository(stage);
    site = await Site.start(stage, {
      port: repository.port,
      epoch: '2s',
      flags: ['--http-heuristic', '0.1'],
    });
  });
  afterAll(() => stage.close());

  async function install(url: string) {
    const apt = repository.client(url);
    await apt.update();
    return apt.download();
  }

  it('installs 41 packages, and adds no load the second time', async () => {
    const { second } = await site.runs('apt, heuristic', async ({ url }) =>
      expect(await install(url)).toHaveLength(PACKAGES.length),
    );
    expect(second.clients).toBe(PACKAGES.length + 2);
    // apt asks for the two indexes to be revalidated.
    expect(second.origin, second.listing).toBeLessThanOrEqual(2);
  });

  it('gets a new version at every PoP, with indexes that match', async () => {
    await repository.publish(['app'], 2);
    for (const pop of site.cluster.pops.keys())
      expect(await install((await site.visitor(pop)).url)).toContain('app_2_amd64.deb');
  });
});

describe.runIf(installed(...APT_PROGRAMS))('The preset apt on three PoPs', () => {
  const POPS = [0, 1, 2];
  const UPDATES = 6;
  const stage = new Stage();
  let repository: AptRepository;
  let site: Site;
  /** All clients use it, because the port is a part of the host name. */
  let way: Relay;
  beforeAll(async () => {
    repository = await startAptRepository(stage);
    site = await Site.start(stage, {
      port: repository.port,
      pops: POPS.length,
      toml: 'preset = "apt"',
    });
    way = await site.visitor();
  });
  afterAll(() => stage.close());

  /** Installs on a new machine. apt fails on any "Hash Sum mismatch". */
  async function install(pop: number) {
    site.move(way, pop % POPS.length);
    const apt = repository.client(way.url);
    await apt.update();
    expect(await apt.download()).toHaveLength(PACKAGES.length);
    return apt;
  }

  it('fetches each package once for the cluster, and shows a new index at every PoP at once', async () => {
    const { listing } = await site.count(async () => {
      for (const pop of POPS) {
        await repository.publish(['news'], 2 + pop);
        expect(await (await install(pop)).versionOf('news')).toBe(2 + pop);
      }
    });
    expect(listing.match(/\/pool\/(?!news)/g), listing).toHaveLength(PACKAGES.length);
  });

  it('has the packages of an update at every PoP before the first client upgrades', async () => {
    const { pops } = site.cluster;
    const updated = PACKAGES.slice(0, 5);
    const index = `${way.url}/dists/stable/InRelease`;
    // A purge only saves the wait for the next check. The first one fails if it meets the repository during an update.
    const checkNow = () => pops[0]!.rpc('purge', { url: index });
    await checkNow();
    await untilWatched(pops, index);
    await repository.publish(updated, 5);
    await checkNow();
    await untilCopied(
      pops,
      updated.map((name) => way.url + debOf(name, 5)),
    );
    for (const pop of POPS) {
      site.move(way, pop);
      const apt = repository.client(way.url);
      await apt.update();
      const before = await hitsOf(pops);
      expect(await apt.upgrade()).toHaveLength(updated.length);
      await expect.poll(() => hitsOf(pops)).toBe(before + updated.length);
    }
    const fetched = async () =>
      (await site.fetches()).filter(({ target }) => target.endsWith('_5_amd64.deb'));
    await expect.poll(fetched).toHaveLength(updated.length);
  });

  it('serves all packages as hits, with matching indexes, while the repository is updated again and again', async () => {
    const first = 10;
    await repository.publish(['news'], first, { byHash: true });
    const regular = repository.client(way.url);
    const { hits, listing } = await site.count(async () => {
      for (let update = 1; update <= UPDATES; update += 1)
        await Promise.all([
          install(update),
          regular.update(),
          repository.publish(['news'], first + update, { byHash: true }),
        ]);
      await regular.update();
    });
    expect(listing).toContain('/by-hash/');
    // No client installs `news`, but a check of the index may find its versions.
    expect(listing).not.toMatch(/\/pool\/(?!news)/);
    expect(hits).toBeGreaterThanOrEqual(UPDATES * PACKAGES.length);
    expect(await regular.versionOf('news')).toBe(first + UPDATES);
  });
});
