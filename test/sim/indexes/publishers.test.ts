import { hash } from 'node:crypto';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { Publisher } from './world.ts';

let world: Publisher;
afterEach(() => world.stop());
// Virtual time would not wait for a parser that is being loaded.
beforeAll(() => Promise.all(['feeds', 'apt'].map((name) => import(`../../../node/http/formats/${name}.ts`))));

type Texts = Readonly<Record<string, string>>;
const filesOf = (texts: Texts) => Object.entries(texts).map(([path, body]) => [path, { body }] as const);

async function start(watch: string, texts: Texts, pops = 1): Promise<void> {
  world = await Publisher.start(
    pops,
    { watch: [watch], watchInterval: 10_000 },
    Object.fromEntries(filesOf(texts)),
  );
}

/** Changes the origin, and waits for a check. */
async function publish(texts: Texts): Promise<void> {
  for (const [path, file] of filesOf(texts)) world.files.set(path, file);
  await world.pass(16);
}

const failures = async () => (await world.watched(0)).map(({ failure }) => failure?.message);

describe('Sitemaps', () => {
  const index = (...paths: string[]) =>
    `<sitemapindex>${paths.map((path) => `<sitemap><loc>${path}</loc></sitemap>`).join('')}</sitemapindex>`;
  const pages = (...names: string[]) =>
    `<urlset>${names.map((name) => `<url><loc>/files/${name}</loc></url>`).join('')}</urlset>`;

  it('have no new pages by getting a new name, even if that is late', async () => {
    await start('/map', { '/map': index('/p?to=2'), '/p?to=2': pages('1', '2') });
    await publish({ '/map': index('/p?to=3'), '/p?to=3': pages('1', '2', '3') });
    await publish({ '/map': index('/p-4') });
    expect(await failures()).toEqual([expect.stringContaining('/p-4 with status 404')]);
    await publish({ '/p-4': pages('1', '2', '3', '4') });
    expect(world.fetched(/files/)).toEqual(['/files/3', '/files/4']);
  });

  it('have no new pages by exchanging them', async () => {
    await start('/map', { '/map': index('/a', '/b'), '/a': pages('1', '2'), '/b': pages('3', '4') });
    await publish({ '/a': pages('1', '3', '5'), '/b': pages('2', '4') });
    expect(world.fetched(/files/)).toEqual(['/files/5']);
  });

  it('are found below further indexes, which may fail or name each other', async () => {
    await start('/map', { '/map': index('/in'), '/in': index('/a', '/in', '/map'), '/a': pages('1') });
    await publish({ '/a': pages('1', '2') });
    await publish({ '/in': '<sitemapindex>' });
    expect(await failures()).toEqual([expect.stringContaining('/in: it is incomplete')]);
    await publish({ '/in': index('/a', '/b'), '/b': pages('3') });
    expect(world.fetched(/files/)).toEqual(['/files/2', '/files/3']);
    expect(await failures()).toEqual([undefined]);
  });

  it.each([
    ['more than 2048 characters', pages('1', 'x'.repeat(20_000))],
    ['other hosts', 'http://origin.internal/1\n'],
    ['not in the encoding', pages('caf\ufffd')],
  ])('report "%s" for as long as it is true, without being fetched again', async (why, body) => {
    await start('/map', { '/map': index('/a'), '/a': body });
    await publish({});
    expect(world.seen.at(-1)).toMatchObject({ path: '/a', status: 304 });
    expect(await failures()).toEqual([expect.stringContaining(why)]);
    await publish({ '/a': pages('y'.repeat(1_500)) });
    expect(await failures()).toEqual([undefined]);
    expect(world.fetched(/files/)).toEqual([`/files/${'y'.repeat(1_500)}`]);
  });

  it('that match a pattern are listed if they are broken or refused, unlike other files', async () => {
    await start('/*', { '/broken': '<urlset>', '/page': '<html></html>', '/guarded': pages() });
    for (const path of ['/broken', '/page', '/guarded']) await world.get(0, path);
    world.files.set('/guarded', { body: '', status: 403 });
    await world.pass(5);
    expect(await failures()).toEqual(['it is incomplete', expect.stringContaining('status 403')]);
  });
});

describe('An apt repository', () => {
  const stanza = (file: string, content = file) =>
    `Package: a\nFilename: ${file}\nSHA256: ${hash('sha256', content)}\n\n`;
  /** Names five architectures, each by its hash and in two forms. It has only the plain list of one. */
  function suite(name: string, list: string): Texts {
    const lines = ['amd64', 'arm64', 'armhf', 'i386', 's390x'].flatMap((cpu) => [
      ` ${hash('sha512', `xz ${list}`)} 1 main/binary-${cpu}/Packages.xz\n`,
      ` ${hash('sha512', list)} 1 main/binary-${cpu}/Packages\n`,
    ]);
    return {
      [`/dists/${name}/InRelease`]: `Acquire-By-Hash: yes\nSHA512:\n${lines.join('')}`,
      [`/dists/${name}/main/binary-i386/Packages`]: list,
    };
  }

  it('may have slashes in its suite', async () => {
    await start('*/InRelease', suite('a/b/7.0', stanza('files/1')));
    for (const path of world.files.keys()) await world.get(0, path);
    await world.pass(5);
    await publish(suite('a/b/7.0', stanza('files/2')));
    expect(world.fetched(/files|amd64/)).toEqual(['/files/2']);
  });

  it('may lack lists, but not one that it has had', async () => {
    await start('/dists/s/InRelease', suite('s', stanza('files/1')));
    await publish(suite('s', stanza('files/2')));
    expect(world.fetched(/files/)).toEqual(['/files/2']);
    await world.pass(30);
    expect(world.seen.findLast(({ path }) => path.endsWith('InRelease'))?.status).toBe(304);
    expect(await failures()).toEqual([undefined]);
    world.files.delete('/dists/s/main/binary-i386/Packages');
    await publish({ '/dists/s/InRelease': suite('s', '')['/dists/s/InRelease']! });
    expect(await failures()).toEqual([expect.stringMatching(/i386.* 404/)]);
  });

  it('may be flat, with its packages in another folder than its list', async () => {
    await start('/r/lists/Packages', { '/r/lists/Packages': stanza('debs/1'), '/r/debs/1': '1' });
    await publish({ '/r/lists/Packages': stanza('debs/1') + stanza('debs/2'), '/r/debs/2': '2' });
    expect(world.fetched(/2$/)).toEqual(['/r/debs/2']);
    await publish({ '/r/lists/Packages': stanza('lost') });
    expect(await failures()).toEqual([expect.stringContaining('lacks its first packages')]);
  });

  it.each([
    ['at once', 1, false],
    ['after removing it', 1, true],
    ['with many others', 70, false],
  ])('may replace a package %s', async (_, count, removes) => {
    const kept = stanza('files/kept');
    const version = (content: string) => ({
      '/Packages': kept + Array.from({ length: count }, (_, at) => stanza(`pool/${at}`, content)).join(''),
      '/pool/0': content,
    });
    await start('/Packages', version('old'), 2);
    for (const path of ['/pool/0', '/files/kept']) await world.everywhere(path);
    if (removes) await publish({ '/Packages': kept });
    await publish(version('new'));
    for (const pop of [0, 1]) expect(await world.body(pop, '/pool/0')).toBe('new');
    expect(await world.everywhere('/files/kept')).toEqual(new Set(['hit']));
  });
});
