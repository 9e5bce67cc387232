import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { until } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { isMarked } from './harness/messages.ts';
import { Reader } from './programs/browsers.ts';
import { startNginx } from './programs/nginx.ts';
import { Site } from './site.ts';
import { Stage, writeFiles } from './stage.ts';

const HOST = 'company.test';

describe.runIf(installed('nginx'))('nginx with allow and deny behind two PoPs', () => {
  const stage = new Stage();
  const ofOrigin = new Stage();
  let site: Site;
  let insider: Reader;
  /** One at each PoP. */
  let outsiders: Reader[];
  beforeAll(async () => {
    site = await Site.start(stage, { port: 0, toml: 'prefetch = true' });
    const readerAt = async (pop: number) => new Reader(HOST, await site.visitor(pop));
    insider = await readerAt(0);
    outsiders = [await readerAt(0), await readerAt(1)];
    const root = stage.folder('www');
    writeFiles(root, {
      'files/prices.pdf': 'prices',
      'files/terms.pdf': 'terms',
      'files/team.html': '<!doctype html><img src="/files/staff/party.png">',
      'files/staff/party.png': 'party',
      'files/staff/salaries.pdf': 'salaries',
      'intranet/plans.html': 'plans',
    });
    // The PoPs connect from 127.0.0.1, so they are in the local network too.
    const local = `allow 127.0.0.1; allow ${insider.way.route.from}; deny all;`;
    const port = await startNginx(
      ofOrigin,
      `root ${root}; set_real_ip_from 127.0.0.1; real_ip_header X-Forwarded-For;
      location /files/ { expires 1h; location /files/staff/ { ${local} } }
      location /intranet/ { ${local} }`,
    );
    site.origin.route = { port };
  });
  afterAll(() => Promise.all([stage.close(), ofOrigin.close()]));

  const statusesOutside = (path: string) =>
    Promise.all(outsiders.map(async (outsider) => (await outsider.get(path)).status));

  it('refuses an internal file to an outsider with a cookie, who has read public files beside it', async () => {
    const outsider = new Reader(HOST, await site.visitor());
    outsider.cookies.set('_ga', '1');
    for (const path of ['/files/prices.pdf', '/files/terms.pdf'])
      await expect.poll(async () => (await outsider.get(path)).headers['cache-status']).toContain('; hit');
    expect((await outsider.get('/files/staff/salaries.pdf')).status).toBe(403);
    expect(await statusesOutside('/files/staff/salaries.pdf')).toEqual([403, 403]);
  });

  it('prefetches with the rights of neither the PoP nor the reader of the page', async () => {
    const path = '/files/staff/party.png';
    await insider.get('/files/team.html');
    await until('the picture was prefetched', () =>
      site.origin.requests.some((one) => one.target === path && isMarked(one) && one.response),
    );
    expect(await statusesOutside(path)).toEqual([403, 403]);
    expect((await insider.get(path)).text).toBe('party');
  });

  it('keeps a page without a lifetime from outsiders, also after the origin has stopped', async () => {
    const path = '/intranet/plans.html';
    expect((await insider.get(path)).text).toBe('plans');
    expect(await statusesOutside(path)).toEqual([403, 403]);
    expect((await insider.get(path)).text).toBe('plans');
    await ofOrigin.close();
    expect(await statusesOutside(path)).toEqual([502, 502]);
  });
});
