import assert from 'node:assert';
import { readFileSync } from 'node:fs';
import { type Daemon, http } from '../../e2e/daemon.ts';
import { debOf, PACKAGES, startAptRepository } from '../../system/real/programs/apt.ts';
import { startVerdaccio } from '../../system/real/programs/npm.ts';
import { buildImage, skopeo, startRegistry } from '../../system/real/programs/registry.ts';
import { HOST, startWordPress } from '../../system/real/programs/wordpress.ts';
import { untilCopied, untilWatched } from '../../system/real/site.ts';
import type { Stage } from '../../system/real/stage.ts';
import type { ScenarioName } from './errand.ts';

const PLUGIN = new URL('../../../node/examples/wordpress/presage.php', import.meta.url);

/** One of the two sites of a scenario. */
export interface Venue {
  /** The id of the site. */
  readonly site: string;
  /** Clients that connect to this host and port reach the PoP at which they are placed. */
  readonly host: string;
  readonly url: string;
  readonly pops: readonly Daemon[];
  readonly isWatching: boolean;
}

export interface Scenario {
  /** Port of the origin. */
  readonly port: number;
  /** Keys of both sites. */
  readonly toml: string;
  /** Whether one client at a cold cluster is measured, also without a CDN. Otherwise, there is one at each PoP. */
  readonly isCold?: boolean;
  /** Publishes something. Returns a function that prepares a client, and returns the part that is measured. */
  publish(venue: Venue): Promise<() => Promise<() => Promise<unknown>>>;
}

export const START: Readonly<Record<ScenarioName, (stage: Stage) => Promise<Scenario>>> = {
  async wordpress(stage) {
    const wordpress = await startWordPress(stage);
    wordpress.addPlugin('presage.php', readFileSync(PLUGIN, 'utf8'));
    return {
      port: wordpress.port,
      toml: `preset = "wordpress"\noriginHost = "${HOST}"`,
      async publish({ site, url, pops, isWatching }) {
        // WordPress writes its own name into the feed.
        const host = isWatching ? HOST : `other.${HOST}`;
        const { token } = await pops[0]!.rpc<{ token: string }>('token.create', { name: site, site });
        wordpress.addPlugin(
          '0-settings.php',
          `<?php define('PRESAGE_URL', '${url.replace(/\/\/[\d.]+/, '//127.0.0.1')}'); define('PRESAGE_TOKEN', '${token}');`,
        );
        if (isWatching) await untilWatched(pops, `http://${HOST}/feed/`);
        await wordpress.publish([site]);
        if (isWatching) await untilCopied(pops, [`http://${HOST}/${site}/`]);
        const headers = { host, accept: 'text/html', 'accept-encoding': 'gzip, deflate, br' };
        return async () => async () =>
          assert.equal((await http({ url: `${url}/${site}/`, headers })).status, 200);
      },
    };
  },

  async apt(stage) {
    const repository = await startAptRepository(stage);
    let version = 1;
    return {
      port: repository.port,
      toml: 'preset = "apt"\nwatchInterval = "5s"',
      async publish({ url, pops, isWatching }) {
        await repository.client(url).update();
        if (isWatching) await untilWatched(pops, `${url}/dists/stable/InRelease`);
        await repository.publish(PACKAGES, ++version);
        if (isWatching)
          await untilCopied(
            pops,
            PACKAGES.map((name) => url + debOf(name, version)),
          );
        return async () => {
          const apt = repository.client(url);
          await apt.update();
          return async () => assert.equal((await apt.upgrade()).length, PACKAGES.length);
        };
      },
    };
  },

  async oci(stage) {
    return {
      port: await startRegistry(stage),
      toml: 'preset = "oci"\nauthorize = "origin"',
      async publish({ site, host, url, pops, isWatching }) {
        const image = await buildImage(stage);
        await skopeo(stage, host).push(image, `${site}:v1`);
        if (isWatching)
          await untilCopied(
            pops,
            image.blobs.map((blob) => `${url}/v2/${site}/${blob}`),
          );
        return async () => async () =>
          assert.deepEqual(await skopeo(stage, host).pull(`${site}:v1`), image.hashes);
      },
    };
  },

  async npm(stage) {
    const verdaccio = await startVerdaccio(stage, 301);
    return {
      port: verdaccio.port,
      toml: 'preset = "npm"',
      isCold: true,
      publish:
        async ({ url }) =>
        async () =>
        async () =>
          assert.equal((await verdaccio.client(url).install('app')).length, verdaccio.packages.length),
    };
  },
};
