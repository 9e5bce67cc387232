import { hash } from 'node:crypto';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { LONG } from '../../support/long.ts';
import { Publisher } from './world.ts';

let world: Publisher;
afterEach(() => world.stop());
// Virtual time would not wait for a parser that is being loaded.
beforeAll(() =>
  Promise.all(
    ['feeds', 'rpm', 'pypi', 'conda'].map((name) => import(`../../../node/http/formats/${name}.ts`)),
  ),
);

async function start(watch: string[], files: Parameters<typeof Publisher.start>[2] = {}): Promise<void> {
  world = await Publisher.start(1, { watch, watchInterval: 10_000 }, files);
}
const failures = async () => (await world.watched(0)).map(({ failure }) => failure?.message);
const downloads = (pattern: RegExp) =>
  world.seen.filter(({ path, status }) => status === 200 && pattern.test(path)).length;
const sitemap = (page: string) => ({ body: `<urlset><url><loc>/files/${page}</loc></url></urlset>` });

async function restart(seconds: number): Promise<void> {
  world.stop();
  void world.pops[0]!.start();
  await world.pass(seconds);
}

function repository(list: string) {
  const checksum = `<checksum type="sha256">${hash('sha256', list)}</checksum>`;
  return {
    '/repodata/repomd.xml': {
      body: `<repomd><data type="primary">${checksum}<location href="repodata/primary.xml"/></data></repomd>`,
    },
    '/repodata/primary.xml': { body: list },
  };
}

function publish(list: string): void {
  for (const [path, file] of Object.entries(repository(list))) world.files.set(path, file);
}

describe('An index that cannot be read', () => {
  it('is downloaded once for each validator, and its new files are found after the repair', async () => {
    await start(['/map'], { '/map': sitemap('1') });
    world.files.set('/map', { body: '<urlset>' });
    await world.pass(60);
    await restart(60);
    expect([downloads(/map/), await failures()]).toEqual([2, ['it is incomplete']]);
    world.files.set('/map', sitemap('2'));
    await world.pass(16);
    expect([world.fetched(/files/), await failures()]).toEqual([['/files/2'], [undefined]]);
  });

  it('is not requested while its stated hash stays, and ever more seldom if that changes, until a purge', async () => {
    await start(['/repodata/repomd.xml'], repository('<metadata>'));
    await world.pass(60);
    await restart(60);
    expect(world.fetched(/primary/)).toHaveLength(1);
    for (let version = 0; version < 30; version += 1) {
      publish(`<metadata packages="${version}">`);
      await world.pass(10);
    }
    expect(downloads(/primary/)).toBeLessThanOrEqual(6);
    publish('<metadata></metadata>');
    world.purge('/repodata/repomd.xml');
    await world.pass(3);
    expect(await failures()).toEqual([undefined]);
  });
});

describe('An origin', () => {
  it.each([429, 503])(
    'that sends %i with Retry-After gets no check of any index, not even after a purge or a restart',
    async (status) => {
      await start(['/a', '/b'], { '/a': sitemap('1'), '/b': sitemap('1') });
      world.seen.length = 0;
      world.choose = () => ({ body: '', status, headers: [['retry-after', '180']] });
      await world.pass(20);
      world.purge('/b');
      await world.pass(50);
      await restart(100);
      expect(world.seen).toHaveLength(1);
      expect(await failures()).toContainEqual(expect.stringContaining('asks to wait 3 min'));
      world.choose = () => undefined;
      await world.pass(30);
      expect(await failures()).toEqual([undefined, undefined]);
    },
  );

  it('that keeps failing is asked ever more seldom, also by a PoP that keeps restarting', async () => {
    await start(['/a'], { '/a': { body: '', status: 500 } });
    for (let round = 0; round < 5; round += 1) await restart(58);
    expect(world.seen).toHaveLength(5);
  });
});

describe('A channel whose names need several messages', LONG, () => {
  it('is compared by the PoP that takes over, and its new package is replicated', async () => {
    const channel = (count: number) => {
      const packages = Array.from(
        { length: count },
        (_, at) => `"p${at % 999}-${at}-0.conda":{"name":"p${at % 999}"}`,
      );
      return { body: `{"packages.conda":{${packages}}}`, type: 'application/json' };
    };
    const path = '/files/repodata.json';
    world = await Publisher.start(2, { watch: [path], watchInterval: 10_000 }, { [path]: channel(330_000) });
    await world.pass(20);
    world.pops[world.seen[0]!.pop]!.crash();
    world.files.set(path, channel(330_001));
    await world.pass(60);
    expect(world.fetched(/conda/)).toEqual(['/files/p330-330000-0.conda']);
  });
});

describe('A project whose files are at another host, as at PyPI', () => {
  it.each(['py3-none-any', 'cp312-cp312-win32'])('is checked once, with wheels for %s', async (tag) => {
    const body = `<html><a href="https://elsewhere.example/packages/a-1-${tag}.whl">a</a></html>`;
    await start(['*simple/*/'], { '/simple/a/': { body } });
    await world.get(0, '/simple/a/');
    await world.pass(20);
    world.purge('/other');
    await world.pass(50);
    await restart(50);
    expect(world.seen).toHaveLength(2);
    expect(await failures()).toEqual([expect.stringMatching(/^no longer watched.*elsewhere\.example/)]);
  });
});
