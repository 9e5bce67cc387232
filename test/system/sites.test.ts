import { execFile } from 'node:child_process';
import type { Browser, Page } from 'playwright-core';
import * as v from 'valibot';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { rpcClient } from '../../node/admin/rpc/client.ts';
import { dashboardLink } from '../../node/admin/rpc/dashboard-link.ts';
import { METHODS } from '../../node/admin/rpc/methods/methods.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { http, PRESAGE, scratch } from '../e2e/daemon.ts';
import { startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { expectAccessible } from '../support/accessibility.ts';
import { launchBrowser, openView } from '../support/browser.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';

const BLOCK = 'rules = [{ respond = 403 }]\n';
const BLOCKED = 'The site www fails with 403 from the rule rule-1, since charter 2.';
const SOON = { timeout: 90_000, interval: 500 };

// The tests tell one story, and depend on their order.
describe.runIf(installed('chromium'))('Health of sites', () => {
  let origin: TestOrigin;
  let cluster: TestCluster;
  let browser: Browser;
  let page: Page;
  const errors: string[] = [];
  const directory = scratch(afterAll);

  const rpc = () => rpcClient(cluster.pops[0]!.dataDir);
  /** Only pop1 has clients, and the operator looks at pop0. */
  const get = (path: string, host = 'www.test') =>
    http({ url: `${cluster.pops[1]!.ready.http}${path}`, headers: { host } });
  const shows = (selector: string, hasText: string | RegExp) =>
    page.locator(selector, { hasText }).first().waitFor();
  const presage = (command: string) =>
    new Promise<{ code: unknown; first: string | undefined }>((resolve) =>
      execFile(
        process.execPath,
        [PRESAGE, command, '--data-dir', cluster.pops[0]!.dataDir],
        (error, stdout) => resolve({ code: error?.code ?? 0, first: stdout.split('\n')[0] }),
      ),
    );

  beforeAll(async () => {
    origin = await startOrigin();
    const port = await freePort();
    const site = (id: string) =>
      `[[sites]]\nid = "${id}"\nhosts = ["${id}.test"]\norigin = "${origin.url}"\n`;
    const others = Array.from({ length: 39 }, (_, index) => site(`shop-${index}`)).join('');
    cluster = await startCluster(directory, 2, {
      origin: origin.url,
      epoch: '30s',
      charter: (toml) => toml.slice(0, toml.indexOf('[[sites]]')) + others + site('www'),
      flags: (index) => (index === 0 ? ['--rpc', `127.0.0.1:${port}`] : []),
    });
    await cluster.meshed();
    browser = await launchBrowser();
    page = await browser.newPage();
    page.setDefaultTimeout(90_000);
    page.on('pageerror', (error) => errors.push(error.message));
    await page.goto(await dashboardLink(cluster.pops[0]!.dataDir));
  });

  afterAll(async () => {
    await browser?.close();
    await Promise.all(cluster?.pops.map((pop) => pop.stop('SIGKILL')) ?? []);
    await origin?.close();
  });

  it('counts the requests and bytes of each site at all PoPs', async () => {
    for (const path of ['/', '/', '/a']) await get(path);
    await get('/', 'unknown.test');
    await expect
      .poll(() => rpc().call('sites', { limit: 1 }), SOON)
      .toMatchObject({
        sites: [{ site: 'www', totals: { requests: 3, bytes: 12_000 }, failure: null }],
        total: 40,
        unknownHosts: 1,
        unreachable: [],
      });
    await shows('h1', 'No site fails.');
  });

  it('begins with the site, the rule and the charter that block all requests', async () => {
    await cluster.updateCharter(0, (toml) => toml + BLOCK);
    await expect.poll(async () => (await get('/')).status, SOON).toBe(403);
    await shows('h1', new RegExp(`${BLOCKED} It began .* ago, and affects pop0 and pop1`));
    expect(await presage('status')).toEqual({ code: 0, first: expect.stringContaining(BLOCKED) });
    expect(await presage('doctor')).toEqual({ code: 1, first: expect.stringContaining(BLOCKED) });
    expect(v.safeParse(METHODS.sites.result, await rpc().call('sites', {})).issues).toBeUndefined();
  });

  it('lists the failing site first, marks the change, and finds a site by its host', async () => {
    await openView(page, '#/sites');
    await shows('.sites tbody tr:first-child', /www\s+fails.*charter 2/s);
    await shows('h2', '30 of 40');
    await shows('.plot text', 'charter 2');
    await expectAccessible(page);
    await page.getByLabel('Filter the sites').fill('shop-38.te');
    await shows('.sites tbody tr:only-child', 'shop-38');
    await openView(page, '#/site/www');
    await shows('h1', BLOCKED);
    await expectAccessible(page);
    expect(errors).toEqual([]);
  });

  it('names a site whose origin fails for the clients of another PoP', async () => {
    await cluster.updateCharter(0, (toml) => toml.replace(BLOCK, ''));
    await expect.poll(async () => (await get('/good')).status, SOON).toBe(200);
    origin.down = true;
    let sent = 0;
    const failing = async () => {
      await get(`/new/${sent++}`);
      return (await rpc().call('status', {})).failingSites;
    };
    await expect
      .poll(failing, SOON)
      .toMatchObject([{ site: 'www', what: expect.stringContaining('fails with 502'), pops: ['pop1'] }]);
  });
});
