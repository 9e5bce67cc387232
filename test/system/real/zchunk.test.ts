import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../support/programs.ts';
import { startNginx } from './programs/nginx.ts';
import type { Relay } from './relay.ts';
import { contentOf, filesOf } from './scenarios/repository.ts';
import { Site, untilCopied, untilWatched } from './site.ts';
import { Stage, writeFiles } from './stage.ts';

const PACKAGES = 600;
/** Incompressible text in each package, bytes. The list then needs several slices. */
const TEXT_BYTES = 12_000;
const PLACEHOLDER = 'x'.repeat(2 * TEXT_BYTES);
const SPEC = `Name: pkg0000\nVersion: 1\nRelease: 1\nSummary: test\nLicense: MIT\nBuildArch: noarch\n%description\n${PLACEHOLDER}\n%files\n`;

// Debian builds dnf without zchunk. zckdl has the library with which dnf chooses its ranges and reads the response.
describe.runIf(installed('nginx', 'rpmbuild', 'createrepo_c', 'zckdl'))('A zchunk list of packages', () => {
  const stage = new Stage();
  let root: string;
  let template: string;
  let site: Site;
  let way: Relay;
  beforeAll(async () => {
    const build = stage.folder('build');
    writeFiles(build, { spec: SPEC });
    await stage.run('rpmbuild', ['-bb', '-D', `_topdir ${build}`, '-D', `_dbpath ${build}/db`, 'spec'], {
      cwd: build,
    });
    template = readFileSync(join(build, filesOf(build, /\.rpm$/)[0]!), 'latin1');
    root = stage.folder('root');
    site = await Site.start(stage, {
      port: await startNginx(stage, `root ${root};`),
      toml: 'preset = "rpm"',
    });
    way = await site.visitor();
  });
  afterAll(() => stage.close());

  /** Changes every second package, and returns the path of the list. rpmbuild would take minutes for all of them. */
  async function publish(folder: string, version: number): Promise<string> {
    for (let at = 0; at < PACKAGES; at += 1) {
      const name = `pkg${String(at).padStart(4, '0')}`;
      const own = at % 2 ? version : 1;
      const text = contentOf(folder + name, own, TEXT_BYTES).toString('hex');
      const rpm = Buffer.from(template.replaceAll('pkg0000', name).replace(PLACEHOLDER, text), 'latin1');
      if (own === version) writeFiles(root, { [`${folder}/${name}-${own}.rpm`]: rpm });
    }
    await stage.run(
      'sh',
      ['-ec', `createrepo_c -q --zck --no-database .; touch -d '${9 - version} hours ago' repodata/*`],
      { cwd: join(root, folder) },
    );
    return `/${filesOf(root, new RegExp(`^${folder}/.*primary.xml.zck$`))[0]}`;
  }

  /** Returns the file. zckdl requests only the chunks that an `earlier` one lacks. */
  async function download(path: string, earlier?: string): Promise<string> {
    const cwd = stage.folder('client');
    await stage.run('zckdl', ['--fail-no-ranges', ...(earlier ? ['-s', earlier] : []), way.url + path], {
      cwd,
    });
    const file = join(cwd, filesOf(cwd)[0]!);
    expect(readFileSync(file).equals(readFileSync(root + path))).toBe(true);
    return file;
  }

  const mostRanges = () =>
    Math.max(...way.requests.map(({ headers }) => headers.range?.split(',').length ?? 0));

  it('leaves the origin once, if no PoP has expected it', async () => {
    const earlier = await download(await publish('cold', 1));
    const path = await publish('cold', 2);
    const { first, second, elsewhere } = await site.runs('zckdl', () => download(path, earlier), way);
    // A PoP that has only a part of the file confirms its head after 10 s.
    const head = `GET ${path} bytes=0-32767 `;
    const rest = first.listing.split('\n').filter((line) => line !== head);
    expect(new Set(rest).size, first.listing).toBe(rest.length);
    expect(second.listing).toBe('');
    expect(['', head]).toContain(elsewhere.listing);
    const heads = (await site.fetches()).filter(
      (one) => one.target === path && one.headers.range === 'bytes=0-32767',
    );
    expect(heads.map(({ response }) => response?.status).filter((status) => status !== 304)).toEqual([206]);
    expect(second.hits).toBe(second.clients);
  });

  it('is replicated, and then updated by hundreds of ranges without the origin', async () => {
    const { pops } = site.cluster;
    site.move(way, 0);
    const first = await publish('watched', 1);
    const index = `${way.url}/watched/repodata/repomd.xml`;
    await (await fetch(index)).text();
    const earlier = await download(first);
    await untilWatched(pops, index);
    const second = await publish('watched', 2);
    await pops[0]!.rpc('purge', { url: index });
    await untilCopied(pops.slice(0, 1), [way.url + second]);
    const run = await site.count(() => download(second, earlier));
    expect(run.listing).not.toContain('.zck');
    expect(run.hits).toBe(run.clients);
    expect(mostRanges()).toBeGreaterThan(250);
  });
});
