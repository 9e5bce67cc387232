import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { http } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { NPM_PROGRAMS, startVerdaccio, type Verdaccio } from './programs/npm.ts';
import type { Relay } from './relay.ts';
import { Site, untilCopied } from './site.ts';
import { Stage } from './stage.ts';

describe.runIf(installed(...NPM_PROGRAMS))('The preset npm on three PoPs', () => {
  const POPS = [0, 1, 2];
  /** Three installs must end before the PoPs refresh the documents, which have a lifetime of five minutes. */
  const PACKAGES = 85;
  const stage = new Stage();
  let verdaccio: Verdaccio;
  let site: Site;
  /** All clients use it, because the port is a part of the host name. */
  let way: Relay;
  beforeAll(async () => {
    verdaccio = await startVerdaccio(stage, PACKAGES);
    site = await Site.start(stage, {
      port: verdaccio.port,
      pops: POPS.length,
      toml: 'preset = "npm"',
    });
    way = await site.visitor();
  });
  afterAll(() => stage.close());

  async function atEachPop<T>(work: () => Promise<T>): Promise<T[]> {
    const results: T[] = [];
    for (const pop of POPS) {
      site.move(way, pop);
      results.push(await work());
    }
    return results;
  }

  it('installs with at least 95 % hits, and fetches each package once for the cluster', async () => {
    const { first, second, elsewhere } = await site.runs(
      'npm, preset',
      async ({ url }) => expect(await verdaccio.client(url).install('app')).toHaveLength(PACKAGES),
      way,
    );
    // The PoP is ahead of npm, without adding load. A busy machine limits how far.
    expect(first.origin, first.listing).toBeLessThanOrEqual(1.05 * first.clients);
    expect(first.listing.match(/Presage$/gm)?.length).toBeGreaterThan(PACKAGES / 3);
    expect(second.clients).toBe(2 * PACKAGES);
    expect(second.hits, second.listing).toBeGreaterThanOrEqual(0.95 * second.clients);
    expect(elsewhere.origin, elsewhere.listing).toBeLessThanOrEqual(0.05 * elsewhere.clients);
  });

  it('keeps the short and the full document of a package apart', async () => {
    const isFull = async (accept: string) =>
      '_attachments' in JSON.parse((await http({ url: `${way.url}/lib0`, headers: { accept } })).text);
    const both = async () => [
      await isFull('application/vnd.npm.install-v1+json'),
      await isFull('application/json'),
    ];
    expect(await atEachPop(both)).toEqual(POPS.map(() => [false, true]));
  });

  it('serves a new version at every PoP after a purge of its document', async () => {
    const latest = () => verdaccio.client(way.url).latest('app');
    expect(await atEachPop(latest)).toEqual(POPS.map(() => '1.0.0'));
    await verdaccio.client(way.url, { signedIn: true }).publish('app', '1.1.0');
    await site.cluster.pops[0]!.rpc('purge', { url: `${way.url}/app`, wait: true });
    expect(await atEachPop(latest)).toEqual(POPS.map(() => '1.1.0'));
  });

  it('has a version that was published through it at every PoP', async () => {
    const tarball = `${way.url}/app/-/app-1.1.0.tgz`;
    await untilCopied(site.cluster.pops, [tarball]);
    const get = () => http({ url: tarball, headers: { 'accept-encoding': 'gzip,deflate' } });
    for (const { headers } of await atEachPop(get)) expect(headers['cache-status']).toContain('; hit');
  });

  it('gives a private package only to those who are signed in', async () => {
    const author = verdaccio.client(way.url, { signedIn: true });
    await author.publish('@private/tool', '1.0.0');
    expect(await author.install('@private/tool')).toEqual(['@private']);
    for (const path of ['/@private%2ftool', '/@private/tool/-/tool-1.0.0.tgz'])
      expect(await atEachPop(async () => (await http({ url: way.url + path })).status)).toEqual([
        401, 401, 401,
      ]);
  });
});
