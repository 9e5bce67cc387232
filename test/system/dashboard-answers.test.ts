import { randomBytes } from 'node:crypto';
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { rpcClient } from '../../node/admin/rpc/client.ts';
import { dashboardLink } from '../../node/admin/rpc/dashboard-link.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { http, scratch } from '../e2e/daemon.ts';
import { launchBrowser, openView } from '../support/browser.ts';
import { presage } from '../support/command.ts';
import { FileOrigin, MIB } from '../support/file-origin.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';

const HOST = 'files.example';

// The tests tell one story, and depend on their order.
describe.runIf(installed('chromium'))('The dashboard and the commands', () => {
  const origin = new FileOrigin();
  const directory = scratch(afterAll);
  let cluster: TestCluster;
  let browser: Browser;
  let page: Page;

  const rpc = () => rpcClient(cluster.pops[0]!.dataDir);
  const command = async (pop: number, ...args: string[]) =>
    (await presage([...args, '--data-dir', cluster.pops[pop]!.dataDir])).out;
  const get = (path: string, headers = {}) =>
    http({ url: cluster.pops[0]!.ready.http + path, headers: { host: HOST, ...headers } });
  const shows = (selector: string, hasText: string | RegExp) =>
    page
      .locator(selector, { hasText })
      .first()
      .waitFor()
      .catch(async () => expect.fail(`no ${hasText} in\n${await page.locator('body').innerText()}`));
  const search = (path: string) => openView(page, `#/resource/${encodeURIComponent(HOST + path)}`);
  const button = (name: string) => page.getByRole('button', { name, exact: true });

  beforeAll(async () => {
    const port = await freePort();
    cluster = await startCluster(directory, 3, {
      origin: await origin.listen(),
      epoch: '3s',
      site: 'staleIfError = "1h"',
      flags: (index) => [
        '--mirror-bandwidth',
        '1MiB/s',
        ...(index === 0 ? ['--rpc', `127.0.0.1:${port}`] : []),
      ],
    });
    await cluster.meshed();
    browser = await launchBrowser();
    page = await browser.newPage();
    page.setDefaultTimeout(90_000);
    await page.goto(await dashboardLink(cluster.pops[0]!.dataDir));
  }, 120_000);
  afterAll(async () => {
    await browser?.close();
    await Promise.all(cluster?.pops.map((pop) => pop.stop('SIGKILL')) ?? []);
    origin.close();
  });

  it('show which part of a file is stored, in one row', async () => {
    origin.put('/film.bin', randomBytes(40 * MIB));
    await get('/film.bin', { range: 'bytes=0-99' });
    await search('/film.bin');
    await shows('main', /KiB of 40(\.0)? MiB|[\d.]+ MiB of 40(\.0)? MiB/);
    expect((await command(0, 'replicas')).match(/film\.bin/g)).toHaveLength(1);
  });

  it('say why a file is not stored', async () => {
    origin.put('/account', Buffer.from('mine'));
    origin.fields = { 'cache-control': 'no-store' };
    await get('/account');
    origin.fields = {};
    await search('/account');
    const { answer } = await rpc().call('explain', { resource: `${HOST}/account` });
    expect(answer).toContain('no-store');
    await shows('main', answer.replaceAll('`', ''));
  });

  it('name the period of the hit ratio', async () => {
    origin.put('/page', Buffer.from('page'));
    for (let visit = 0; visit < 8; visit += 1) await get('/page');
    await openView(page, '#/sites');
    await shows('main', 'Shares and waits are of the last');
    await shows('.sites tr', /main.*\D70\s%/s);
    expect(await command(0, 'sites')).toMatch(/\b70(\.0)?\s?%/);
  });

  it('name a URL that is served stale, with its cause', async () => {
    origin.put('/news', Buffer.from('news'));
    origin.fields = { 'cache-control': 'max-age=1' };
    await get('/news');
    origin.fields = {};
    origin.refuse = () => [503];
    await expect
      .poll(async () => (await get('/news')).headers['cache-status'], { timeout: 20_000 })
      .toContain('stale');
    origin.refuse = () => undefined;
    await openView(page, '#/');
    await shows('.urls tr', /news.*origin/s);
    expect(await command(0, 'top', '--by', 'errors')).toMatch(/news.*origin/);
  });

  it('warn of a pattern before a purge, which a double click does not confirm', async () => {
    await button('Purge…').click();
    await page.keyboard.insertText(`${HOST}/f/*.bin`);
    await button('Continue').dblclick({ delay: 60 });
    const { warning } = await rpc().call('purge', { url: `${HOST}/f/*.bin`, dryRun: true });
    await shows('dialog[open] .warning', warning ?? 'no warning');
    await page.keyboard.press('Escape');
    expect((await rpc().call('purges', {})).purges).toEqual([]);
  });

  it('list the purges of a lost PoP, and claim nothing about its clients', async () => {
    await command(2, 'purge', `${HOST}/page`, '--wait');
    await cluster.pops[2]!.stop('SIGKILL');
    await openView(page, '#/');
    await shows('tr.lost', 'pop2');
    expect(await page.locator('main').innerText()).not.toContain('now reach');
    await openView(page, '#/purges');
    await shows('.purges tr', 'at least');
    expect((await rpc().call('purges', {})).purges).toHaveLength(1);
  });

  it('show a preload until it is confirmed, and then why its file is here', async () => {
    origin.put('/build.bin', randomBytes(20 * MIB));
    await command(0, 'preload', `http://${HOST}/build.bin`, '--force');
    await openView(page, '#/');
    await shows('[data-preload] tr', /build\.bin.*pop1.*of 20\sMiB.*\/s/s);
    await shows('[data-preload]', /2 of 3.*waiting for pop2/);
    const [{ id = '' } = {}] = (await rpc().call('release.list', {})).releases;
    await shows('[data-preload]', (await rpc().call('release.show', { id })).summary ?? 'no summary');
    await cluster.restart(2);
    await shows('[data-preload]', '3 of 3');
    await search('/build.bin');
    await shows('main', /preload/);
    expect(await page.locator('main').innerText()).not.toContain('clients requested');
  }, 240_000);
});
