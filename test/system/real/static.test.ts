import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../support/programs.ts';
import { openChromium, Reader } from './programs/browsers.ts';
import { startNginx } from './programs/nginx.ts';
import type { Relay } from './relay.ts';
import { Site } from './site.ts';
import { Stage, writeFiles } from './stage.ts';

const POPS = [0, 1, 2];
const HOST = 'manual.test';
const PATHS = ['/', '/guide/', '/guide/more.html'];

const fileOf = (path: string) => readFileSync(new URL(`../../../${path}`, import.meta.url));
const pageOf = (title: string) => `<!doctype html><title>${title}</title>
  <link rel="stylesheet" href="/assets/page.css"><script src="/assets/visit.js"></script>
  <img src="/icon.svg"><img src="/assets/picture.png"><pre>${fileOf('LICENSE')}</pre>`;

describe.runIf(installed('nginx', 'chromium'))('A static site from stock nginx on three PoPs', () => {
  const stage = new Stage();
  let root: string;
  let site: Site;
  beforeAll(async () => {
    root = stage.folder('www');
    writeFiles(root, {
      'index.html': pageOf('Start'),
      'guide/index.html': pageOf('Guide'),
      'guide/more.html': pageOf('More'),
      'icon.svg': fileOf('node/admin/dashboard/static/icon.svg'),
      'assets/page.css': fileOf('node/admin/dashboard/static/page.css'),
      'assets/picture.png': fileOf('docs/images/purges-phone-light.png'),
      'assets/visit.js': 'document.cookie = "_ga=" + Math.random() + "; path=/";',
    });
    const port = await startNginx(stage, `root ${root};`);
    site = await Site.start(stage, { port, pops: POPS.length, epoch: '2s' });
  });
  afterAll(() => stage.close());

  async function read(visitor: Relay) {
    const page = await openChromium(stage, HOST, visitor);
    for (const path of PATHS) expect((await page.goto(path))?.status()).toBe(200);
    await page.reload();
    await page.context().browser()?.close();
  }

  const atEachPop = (path: string) =>
    Promise.all(POPS.map(async (pop) => new Reader(HOST, await site.visitor(pop)).get(path)));

  it('advises the preset', async () => {
    await read(await site.visitor());
    await read(await site.visitor());
    expect(await site.advisedPresets()).toEqual(['static']);
    await site.adopt('static');
  });

  it('serves Chromium from the store, also with cookies and on a reload', async () => {
    // What the first visitor gets with cookies is not shared.
    await read(await site.visitor());
    const { second, elsewhere } = await site.runs('static, preset', read);
    expect(second.clients).toBeGreaterThan(PATHS.length + 3);
    expect(second.hits, second.listing).toBe(second.clients);
    expect(elsewhere.listing).not.toContain('/assets/');
  });

  it('serves a deployment at every PoP after a soft purge, also a page that was missing', async () => {
    expect((await atEachPop('/new.html')).map(({ status }) => status)).toEqual([404, 404, 404]);
    writeFiles(root, { 'index.html': pageOf('Fresh start'), 'new.html': pageOf('Fresh page') });
    await site.cluster.pops[0]!.rpc('purge', { all: true, site: 'main', soft: true, wait: true });
    for (const path of ['/', '/new.html'])
      for (const { text } of await atEachPop(path)) expect(text).toContain('<title>Fresh');
  });
});
