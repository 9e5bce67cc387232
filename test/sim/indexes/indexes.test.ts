import { hash } from 'node:crypto';
import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { PACKAGES_XZ } from '../../support/index-samples.ts';
import { HOST, ORIGIN_MS, Publisher } from './world.ts';

const HITS = new Set(['hit']);
const BROWSER = { headers: ['accept-encoding', 'gzip, deflate, br'] };
const sha256 = (text: string) => hash('sha256', text);

let world: Publisher;
afterEach(() => world.stop());
// Virtual time would not wait for a parser that is being loaded.
beforeAll(() =>
  Promise.all(
    ['feeds', 'apt', 'oci', 'npm', 'xz', 'html', 'css'].map(
      (name) => import(`../../../node/http/formats/${name}.ts`),
    ),
  ),
);

const feed = (...links: string[]) => ({
  body: `<rss><channel>${links.map((link) => `<item><link>${link}</link></item>`).join('')}</channel></rss>`,
  cacheControl: 'no-store',
});

/** Returns the PoP that checked the feed last. */
const home = () => world.pops[world.seen.findLast(({ path }) => path === '/feed')!.pop]!;

describe('A watched feed', () => {
  const start = async (pops = 4, site = {}) => {
    world = await Publisher.start(
      pops,
      { watch: ['/feed'], watchInterval: 10_000, ...site },
      { '/feed': feed('/files/old') },
    );
  };
  const publish = (...links: string[]) => world.files.set('/feed', feed(...links, '/files/old'));

  it('is revalidated by one PoP, and its new entries leave the origin once and are hits everywhere', async () => {
    await start();
    await world.pass(10);
    publish('/files/new', 'http://other.example/files/foreign', '/files/secret?token=1');
    await world.pass(15);
    const checks = world.seen.filter(({ path }) => path === '/feed');
    expect(checks.map(({ status }) => status)).toEqual([200, 304, 200]);
    expect(new Set(checks.map(({ pop }) => pop)).size).toBe(1);
    for (const { headers } of world.seen) expect(headers.get('sec-purpose')).toBe('prefetch');
    expect(await world.everywhere('/files/new', BROWSER)).toEqual(HITS);
    expect(world.fetched(/files/)).toEqual(['/files/new']);
  });

  it.each([
    [true, ['/files/a.css', '/files/a.png', '/files/b.png']],
    [undefined, []],
  ])('with prefetch = %s brings a new page with the parts %j', async (prefetch, parts) => {
    await start(3, { prefetch });
    const body = '<link rel=stylesheet href=/files/a.css><img src=/files/a.png><img src="/files/no?token=1">';
    world.files.set('/page', { body, type: 'text/html' });
    world.files.set('/files/a.css', { body: 'p { background: url(b.png) }', type: 'text/css' });
    publish('/page');
    await world.pass(20);
    expect(world.fetched(/files/)).toEqual(parts);
    for (const path of ['/page', ...parts]) expect(await world.everywhere(path, BROWSER), path).toEqual(HITS);
  });

  it('is checked after a purge of any page of its site', async () => {
    await start(3, { watchInterval: 3_600_000 });
    publish('/files/new');
    world.purge('/');
    await world.pass(5);
    expect(await world.everywhere('/files/new', BROWSER)).toEqual(HITS);
  });

  it('is compared with its last version by the next PoP, by one that returns, and after a power failure', async () => {
    await start();
    const first = home();
    first.crash();
    publish('/files/1');
    await world.pass(30);
    expect(home()).not.toBe(first);
    expect(world.fetched(/files/)).toEqual(['/files/1']);

    publish('/files/2', '/files/1');
    void first.start();
    await world.pass(15);
    expect(home()).toBe(first);
    expect(world.fetched(/files/)).toEqual(['/files/1', '/files/2']);

    await world.pass(30);
    world.stop();
    publish('/files/3', '/files/2', '/files/1');
    for (const pop of world.pops) void pop.start();
    await world.pass(15);
    expect(await world.everywhere('/files/3', BROWSER)).toEqual(HITS);
    expect(world.fetched(/files\/(old|3)/)).toEqual(['/files/3']);
  });

  it('loses no index, purge or count when the watcher fails and restarts', async () => {
    await start(1, { watchInterval: 3_600_000 });
    const { watcher } = home().running!.actors;
    publish('/files/1');
    world.purge('/');
    await world.pass(5);
    publish('/files/2', '/files/1');
    const learned = `${HOST}:1/feed` as ResourceKey;
    watcher.notify({ type: 'used', key: learned, isHttps: false });
    const fail = () => {
      throw new Error('a fault in the watcher');
    };
    watcher.notify({ type: 'list', reply: { ok: fail, fail } });
    world.purge('/');
    await world.pass(10);
    expect(home().metrics.sum('actor_restarts_total')).toBe(1);
    expect(world.fetched(/files/)).toEqual(['/files/1', '/files/2']);
    const counts = (await world.watched(0)).map(({ watch, published }) => [watch.key, published]);
    expect(Object.fromEntries(counts)).toEqual({ [`${HOST}/feed`]: 2, [learned]: 0 });
  });

  it.each([
    ['max-age=0, stale-if-error=60', 8],
    ['max-age=0', 0],
  ])(
    'with "%s" is watched %i of 8 times after its first use, with or without a parent',
    async (cacheControl, count) => {
      const paths = Array.from({ length: 8 }, (_, blog) => `/${blog}/feed`);
      const files = Object.fromEntries(paths.map((path) => [path, { ...feed(), cacheControl }]));
      world = await Publisher.start(4, { watch: ['*/feed'], shield: 'home' }, files);
      for (const path of paths) await world.get(0, path);
      expect(world.seen.some(({ pop }) => pop !== 0)).toBe(true);
      await world.pass(5);
      expect(await world.watched(0)).toHaveLength(count);
    },
  );

  it('costs hits no message, but a report that found the mailbox full is repeated', async () => {
    await start(1);
    const tell = vi.spyOn(home().running!.actors.watcher, 'tell').mockReturnValueOnce(false);
    for (let request = 0; request < 5; request += 1) await world.get(0, '/files/old');
    expect(tell.mock.results.map(({ value }) => value)).toEqual([false, true]);
  });

  it('has nothing new when it returns after it was empty, broken or missing', async () => {
    await start(1);
    for (const broken of [feed(), { body: '<rss><channel>' }, undefined]) {
      if (broken) world.files.set('/feed', broken);
      else world.files.delete('/feed');
      await world.pass(11);
    }
    expect((await world.watched(0))[0]?.failure?.message).toContain('status 404');
    publish('/files/new');
    await world.pass(15);
    expect(world.fetched(/files/)).toEqual(['/files/new']);
  });

  it('is known only to the PoPs that its site allows', async () => {
    await start(3);
    const allowed = world.pops.find((pop) => pop !== home())!.certificate.name;
    world.stop();
    await start(3, { allow: [allowed] });
    const known = await Promise.all(world.pops.map(({ index }) => world.watched(index)));
    expect(world.pops.filter(({ index }) => known[index]?.length)).toEqual([home()]);
    expect(home().certificate.name).toBe(allowed);
  });

  it('is checked by the next PoP if its home makes no requests of its own', async () => {
    await start(2);
    const passive = home().index;
    world.stop();
    world = await Publisher.start(2, { watch: ['/feed'] }, { '/feed': feed() }, passive);
    expect(world.seen.map(({ pop }) => pop)).toEqual([1 - passive]);
  });

  it('is watched at the host names that clients use, and at most at eight', async () => {
    await start(1);
    for (let port = 1; port <= 12; port += 1) await world.get(0, '/files/old', { host: `${HOST}:${port}` });
    await world.pass(5);
    expect(await world.watched(0)).toHaveLength(1 + 8);
    publish('/files/new');
    await world.pass(20);
    expect(await world.get(0, '/files/new', { ...BROWSER, host: `${HOST}:12` })).toBe('hit');
  });
});

describe('A watched index of indexes', () => {
  const urls = (root: string, entry: string, ...paths: string[]) => ({
    body: `<${root}>${paths.map((path) => `<${entry}><loc>${path}</loc></${entry}>`).join('')}</${root}>`,
  });

  it('finds the new pages in old and in new sitemaps, but not those of one that was only late', async () => {
    const index = (...paths: string[]) => urls('sitemapindex', 'sitemap', ...paths);
    const pages = (...paths: string[]) => urls('urlset', 'url', ...paths);
    const files = { '/sitemap': index('/1.xml', '/late.xml'), '/1.xml': pages('/files/old') };
    world = await Publisher.start(2, { watch: ['/sitemap'], watchInterval: 10_000 }, files);
    world.files.set('/late.xml', pages('/files/late'));
    await world.pass(11);
    world.files.set('/1.xml', pages('/files/old', '/files/a'));
    await world.pass(11);
    expect(world.fetched(/files/)).toEqual(['/files/a']);
    world.files.set('/sitemap', index('/1.xml', '/late.xml', '/2.xml')).set('/2.xml', pages('/files/b'));
    await world.pass(11);
    expect(world.fetched(/files/)).toEqual(['/files/a', '/files/b']);
  });

  it.each([
    ['at once', [[1, 2]]],
    ['after it has left its own', [[1], [2]]],
    ['before it has left its own', [[2], [1]]],
  ])('knows a page that a new one pushes into the next sitemap, %s', async (_, checks) => {
    const pages = (names: string) => urls('urlset', 'url', ...[...names].map((name) => `/files/${name}`));
    const files = {
      '/sitemap': urls('sitemapindex', 'sitemap', '/1.xml', '/2.xml'),
      '/1.xml': pages('bcd'),
      '/2.xml': pages('ef'),
    };
    world = await Publisher.start(2, { watch: ['/sitemap'], watchInterval: 10_000 }, files);
    for (const changed of checks) {
      for (const n of changed) world.files.set(`/${n}.xml`, pages(n === 1 ? 'abc' : 'def'));
      await world.pass(11);
    }
    expect(world.fetched(/files/)).toEqual(['/files/a']);
  });

  it('waits for the package list that InRelease states, and reads only lists that have changed', async () => {
    const packages = (version: number) => ({
      body: `Package: a\nArchitecture: all\nFilename: files/a_${version}.deb\n\nPackage: b\nFilename: files/b.deb\n`,
    });
    const line = (folder: string, version: number) =>
      ` ${sha256(packages(version).body)} 1 ${folder}/Packages\n`;
    const release = (version: number) => ({
      body: `SHA256:\n${line('main', version)}${line('still', 1)}${line('unwanted', version)}`,
    });
    const files = {
      '/dists/s/InRelease': release(1),
      '/dists/s/main/Packages': packages(1),
      '/dists/s/still/Packages': packages(1),
    };
    world = await Publisher.start(
      3,
      { watch: ['*/InRelease', '!*/unwanted/*'], watchInterval: 10_000 },
      files,
    );
    expect(world.seen).toEqual([]);
    await world.get(0, '/dists/s/InRelease');
    await world.get(0, '/other/InRelease');
    await world.pass(5);
    world.files.set('/dists/s/InRelease', release(2));
    await world.pass(11);
    world.files.set('/dists/s/main/Packages', packages(2));
    await world.pass(12);
    expect(await world.everywhere('/files/a_2.deb')).toEqual(HITS);
    expect(world.fetched(/files|still|unwanted/)).toEqual(['/dists/s/still/Packages', '/files/a_2.deb']);
    const known = await Promise.all(world.pops.map(({ index }) => world.watched(index)));
    expect(new Set(known.flat().map(({ watch }) => watch.key))).toEqual(
      new Set([`${HOST}/dists/s/InRelease`]),
    );
  });

  it('reports a list that its first check meets during an update, and follows it from the next check', async () => {
    const packages = (version: number) => ({ body: `Package: a\nFilename: files/a_${version}.deb\n` });
    const release = (version: number) => ({
      body: `SHA256:\n ${sha256(packages(version).body)} 1 main/Packages\n`,
    });
    const [index, list] = ['/dists/s/InRelease', '/dists/s/main/Packages'];
    const files = { [index]: release(1), [list]: packages(2) };
    world = await Publisher.start(1, { watch: [index], watchInterval: 10_000 }, files);
    expect((await world.watched(0))[0]?.failure?.code).toBe('ORIGIN_PROTOCOL');
    for (const version of [2, 3]) {
      world.files.set(index, release(version)).set(list, packages(version));
      await world.pass(11);
      expect((await world.watched(0))[0]?.failure).toBeUndefined();
    }
    expect(world.fetched(/files/)).toEqual(['/files/a_3.deb']);
  });

  it('reads only the lists of a large suite that clients use', async () => {
    const architectures = ['amd64', 'arm64', 'armhf', 'i386', 's390x'];
    const publish = (version: number) => {
      const lines = architectures.map((name) => {
        const body = `Package: a\nFilename: files/a_${version}_${name}.deb\n`;
        world.files.set(`/dists/s/main/binary-${name}/Packages`, { body });
        return ` ${sha256(body)} 1 main/binary-${name}/Packages\n`;
      });
      world.files.set('/dists/s/InRelease', { body: `SHA256:\n${lines.join('')}` });
    };
    world = await Publisher.start(3, { watch: ['*/InRelease'], watchInterval: 10_000 }, {});
    publish(1);
    await world.get(0, '/dists/s/InRelease');
    await world.pass(3);
    await world.get(0, '/dists/s/main/binary-arm64/Packages');
    await world.pass(3);
    publish(2);
    await world.pass(15);
    expect(world.fetched(/files|amd64/)).toEqual(['/files/a_2_arm64.deb']);
  });

  it('refuses a list in xz that has another hash than InRelease states', async () => {
    const files = {
      '/InRelease': { body: `SHA256:\n ${sha256('other')} 1 Packages.xz\n` },
      '/Packages.xz': { body: PACKAGES_XZ },
    };
    world = await Publisher.start(1, { watch: ['/InRelease'] }, files);
    expect((await world.watched(0))[0]?.failure?.message).toContain('does not have the hash');
  });

  it('copies all that an upload names once, although its reports are late, and then checks the tag without pulling it', async () => {
    const descriptor = (body: string) => ({ digest: `sha256:${sha256(body)}`, size: body.length });
    const image = JSON.stringify({
      schemaVersion: 2,
      config: descriptor('config'),
      layers: [descriptor('layer')],
    });
    const paths = [
      `manifests/sha256:${sha256(image)}`,
      ...['config', 'layer'].map((body) => `blobs/sha256:${sha256(body)}`),
    ];
    const files = Object.fromEntries(
      [image, 'config', 'layer'].map((body, at) => [`/v2/a/${paths[at]}`, { body }]),
    );
    files['/v2/a/manifests/v1'] = {
      body: JSON.stringify({ schemaVersion: 2, manifests: [descriptor(image)] }),
    };
    world = await Publisher.start(
      3,
      { watch: ['/v2/*/manifests/*', '!*/sha256:*'], watchInterval: 10_000 },
      files,
    );
    world.delayCalls(1, 'writes', 2_000);
    for (const path of [...paths, 'manifests/v1'])
      await world.get(1, `/v2/a/${path}`, { method: 'PUT', headers: ['content-length', '2'], body: '{}' });
    await world.pass(18);
    const ofTag = world.seen.filter(({ path }) => path.endsWith('v1'));
    expect(ofTag.map(({ method }) => method)).toEqual(['PUT', 'GET', 'HEAD']);
    for (const path of paths)
      expect(await world.everywhere(`/v2/a/${path}`, { headers: ['accept-encoding', 'gzip'] })).toEqual(HITS);
    const ofBlobs = world.seen.filter(({ path }) => path.includes('/blobs/'));
    expect(ofBlobs.map(({ method }) => method)).toEqual(['PUT', 'PUT', 'GET', 'GET']);
  });
});

describe('The dependencies of a package', () => {
  const NAMES = Array.from({ length: 40 }, (_, index) => `p${index}`);
  const LEVELS = 4;
  const npm = (command: string) => ({
    headers: [
      'user-agent',
      'npm/11',
      'npm-command',
      command,
      'accept',
      'application/json',
      'accept-encoding',
      'gzip',
    ],
  });
  /** Each needs three others, and the first, in a version that is not the latest. */
  const packument = (name: string, index: number) => {
    const needed = [...NAMES.slice(3 * index + 1, 3 * index + 4), 'p0'];
    const dependencies = Object.fromEntries(needed.map((other) => [other, '^1']));
    const version = (number: string) => ({ dependencies, dist: { tarball: `/files/${name}-${number}` } });
    const versions = { '1.0.0': version('1.0.0'), '2.0.0': version('2.0.0') };
    const body = JSON.stringify({ versions, 'dist-tags': { latest: index === 0 ? '1.0.0' : '2.0.0' } });
    return [`/${name}`, { body, type: 'application/json' }] as const;
  };

  /** Requests one package after the other, and returns the round trips to the origin that it has waited. */
  async function install(): Promise<number> {
    const startedAt = world.now;
    for (const name of NAMES) await world.get(0, `/${name}`, npm('install'));
    for (const name of NAMES) await world.get(0, `/files/${name}-1.0.0`, npm('install'));
    return (world.now - startedAt) / ORIGIN_MS;
  }

  it('cost a round trip for each level of the tree, also when they have expired', async () => {
    world = await Publisher.start(1, {}, Object.fromEntries(NAMES.map(packument)));
    expect(await install()).toBeLessThan(LEVELS + 2);
    expect(world.fetched(/./)).toEqual(NAMES.flatMap((name) => [`/${name}`, `/files/${name}-1.0.0`]).sort());
    await world.pass(31);
    world.pops[0]!.skewMs = 4_000_000;
    world.seen.length = 0;
    const startedAt = world.now;
    for (const name of NAMES) await world.get(0, `/${name}`, npm('install'));
    expect((world.now - startedAt) / ORIGIN_MS).toBeLessThan(LEVELS + 2);
    expect(world.fetched(/^\/p/).length).toBeGreaterThanOrEqual(NAMES.length);
  });

  it.each([
    ['only reads it', {}, npm('view')],
    ['is no installer', {}, BROWSER],
    ['has a token', {}, { headers: [...npm('install').headers, 'authorization', 'Bearer a'] }],
    ['is on a site without prefetching', { prefetch: false }, npm('install')],
  ])('are not fetched for a client that %s', async (_, site, request) => {
    world = await Publisher.start(1, site, Object.fromEntries(NAMES.map(packument)));
    await world.get(0, '/p0', request);
    await world.pass(2);
    expect(world.fetched(/./)).toEqual(['/p0']);
  });
});
