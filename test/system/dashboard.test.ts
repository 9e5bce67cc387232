import type { Browser, Page } from 'playwright-core';
import * as v from 'valibot';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { rpcClient } from '../../node/admin/rpc/client.ts';
import { dashboardLink } from '../../node/admin/rpc/dashboard-link.ts';
import { METHODS } from '../../node/admin/rpc/methods/methods.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';
import { startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { expectAccessible } from '../support/accessibility.ts';
import { launchBrowser, openView } from '../support/browser.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';
import { elapse } from '../support/real-time.ts';

const HOST = 'files.example';
const HOSTILE = '"><img/src=//evil.example/>';

// The tests tell one story, and depend on their order.
describe.runIf(installed('chromium'))('Dashboard', () => {
  let origin: TestOrigin;
  let cluster: TestCluster;
  let browser: Browser;
  let page: Page;
  let link: URL;
  const requested = new Set<string>();
  const errors: string[] = [];
  const directory = scratch(afterAll);

  const rpc = () => rpcClient(cluster.pops[0]!.dataDir);
  const get = (pop: number, path: string) =>
    http({ url: `${cluster.pops[pop]!.ready.http}${path}`, headers: { host: HOST } });
  const shows = (selector: string, hasText: string | RegExp) =>
    page.locator(selector, { hasText }).first().waitFor();
  const button = (name: string) => page.getByRole('button', { name, exact: true });
  const press = async (...keys: string[]) => {
    for (const key of keys) await page.keyboard.press(key);
  };

  beforeAll(async () => {
    origin = await startOrigin();
    origin.sizeOf = (path) => (path.endsWith('/large.bin') ? 16 << 20 : 4_000);
    const port = await freePort();
    cluster = await startCluster(directory, 2, {
      origin: origin.url,
      epoch: '3s',
      // Otherwise pop1 might store files as their home PoP, and never copy them.
      site: 'shield = "off"\nrules = [{ name = "close", path = ["/old/*"], respond = 410, trial = true }]',
      flags: (index) => (index === 0 ? ['--rpc', `127.0.0.1:${port}`] : ['--mirror-bandwidth', '128KiB/s']),
    });
    await cluster.meshed();
    link = new URL(await dashboardLink(cluster.pops[0]!.dataDir));
    browser = await launchBrowser();
    page = await browser.newPage();
    page.setDefaultTimeout(90_000);
    page.on('request', (request) => requested.add(new URL(request.url()).host));
    page.on('pageerror', (error) => errors.push(error.message));
    page.on('console', (message) => {
      if (message.type() === 'error' && !message.text().startsWith('Failed to load'))
        errors.push(message.text());
    });
  });

  afterAll(async () => {
    await browser?.close();
    await Promise.all(cluster?.pops.map((pop) => pop.stop('SIGKILL')) ?? []);
    await origin?.close();
  });

  it('opens only with the token, and removes it from the address', async () => {
    await page.goto(link.origin);
    await page.getByLabel('Token').fill('wrong');
    await press('Enter');
    await shows('h1', 'does not accept this token');
    await page.goto(link.href);
    await shows('h1', 'All 2 PoPs are well.');
    expect(page.url()).toBe(`${link.origin}/#/`);
    await expectAccessible(page);
  });

  it('shows what a rule in trial would have broken at another PoP', async () => {
    // With a cookie, the request is no demand that later views would show.
    const request = {
      url: `${cluster.pops[1]?.ready.http}/old/page`,
      headers: { host: HOST, cookie: 'a=1' },
    };
    expect((await http(request)).status).toBe(200);
    await shows('.checks', /main: close.*wrong.*\/old\/page/s);
    await expectAccessible(page);
  });

  it('announces demand after a confirmation, and shows how early the copy arrived', async () => {
    await button('Announce…').click();
    await page.getByLabel('URL', { exact: true }).fill(`https://${HOST}/release.bin`);
    await page
      .getByLabel('Starts at')
      .fill(new Date(Date.now() + 480_000).toLocaleString('sv').slice(0, 16).replace(' ', 'T'));
    await get(0, '/release.bin');
    await button('Continue').click();
    await button('Announce it').waitFor();
    expect((await rpc().call('overview', {})).upcoming).toEqual([]);
    await button('Announce it').click();
    await shows('.list', 'Demand for release.bin begins');
    await shows('.rising [data-name=r1]', 'ready');
    for (let count = 0; count < 30; count += 1) await get(1, '/release.bin');
    await page.locator('.rising a').first().click();
    await shows('h1', /replica of release\.bin was at pop1 .* before a client needed it/);
    await shows('.list', 'Replicated to pop1 because of');
    await expectAccessible(page);
  });

  it('shows the progress of a transfer at another PoP', async () => {
    const receiver = rpcClient(cluster.pops[1]!.dataDir);
    let [attempt, looks] = [0, 0];
    const announced = new Set<string>();
    await until(
      'pop1 receives a file from pop0',
      async () => {
        const path = `/${attempt}/large.bin`;
        const { replication, holders } = await receiver.call('tag', { resource: HOST + path });
        // A copy that starts before pop0 has announced the file comes from the origin, so the test needs a new one.
        if (replication === 'held' || ++looks % 20 === 0) attempt += 1;
        else if (!origin.asked.has(path)) await get(0, path);
        else if (holders.length > 0 && replication === 'none') {
          await receiver.call('announce', { url: HOST + path, at: Date.now(), check: false });
          announced.add(HOST + path);
        }
        await elapse(1_000, 'pace');
        const { pops } = await rpc().call('overview', {});
        return pops[1]?.report?.transfers.some(({ sources }) => sources.length > 0) ?? false;
      },
      200_000,
    );
    await openView(page, '#/pop/pop1');
    await shows('p:has(progress)', /large\.bin\s+[1-9]\d?\s% of 16\sMiB, from pop0/);
    // The transfer takes two minutes, in which its announcement would be a problem of the cluster.
    for (const url of announced) await receiver.call('announce.cancel', { url });
  });

  it('purges by keyboard, but not when Enter is pressed twice', async () => {
    const ask = async () => {
      await button('Purge…').press('Enter');
      await page.keyboard.insertText(`${HOST}/release.bin`);
      await press('Enter');
      await shows('dialog', 'This removes 2 responses');
    };
    await ask();
    await expectAccessible(page);
    await press('Enter');
    await shows(':focus', 'Purge…');
    expect((await rpc().call('purges', {})).purges).toEqual([]);
    await ask();
    await press('Shift+Tab', 'Enter');
    await shows('.purges tr', /release\.bin.*all 2/s);
  });

  it('drains a PoP after naming the effect on its clients', async () => {
    const drain = async () => (await rpc().call('peers', {})).peers[1]?.drain;
    await press('/');
    await page.keyboard.insertText('pop1');
    await press('Enter');
    await button('Drain pop1…').press('Enter');
    await page.keyboard.insertText(HOSTILE);
    await press('Enter');
    await shows('dialog', /Drain pop1, the last PoP in r1\?.*your own routing can send its clients to pop0/s);
    expect(await drain()).toBeNull();
    await press('Shift+Tab', 'Enter');
    await shows('.problems', `Reason: “${HOSTILE}”`);
    await openView(page, '#/pop/pop1');
    await button('Undrain pop1…').click();
    await button('Undrain pop1').click();
    await expect.poll(drain).toBeNull();
  });

  it('moves through all charts with the arrow keys, and keeps the focus during updates', async () => {
    await shows('h1', 'All 2 PoPs are well.');
    await page.getByRole('slider').first().press('End');
    await press('ArrowLeft');
    const moments = await page.locator('h3 .soft').allTextContents();
    expect(moments).toEqual(Array(1).fill(expect.stringMatching(/^at .*\d\d:\d\d/)));
    await page.waitForResponse((response) => response.request().postData()?.includes('history') ?? false);
    await press('ArrowLeft');
    expect(await page.locator('h3 .soft').allTextContents()).not.toEqual(moments);
  });

  it('shows the gain first, and leads from errors to their URL, its cause and its live requests', async () => {
    origin.failing.add('/cart&lt;b');
    const fail = () => get(1, '/cart&lt;b?token=secret');
    await fail();
    await page.reload();
    await shows('h2 >> nth=0', /^Gain/);
    await shows('h2 >> nth=1', /^Saved.*Clients got/s);
    await shows('p.lead', /^(?!.*[.:] ).*\.$/);
    // Whether the gain reaches a percent depends on the speed of the machine.
    await shows('section:has(p.lead) p.soft', /PoPs sent each other/);
    await shows('.urls tr', /cart&lt;b\?token=….*pop1.*500 from the origin/s);
    await page.getByRole('link', { name: 'All errors' }).click();
    await shows('h1', 'the most errors');
    await page.locator('.urls a').first().click();
    await shows('p', 'Waiting for a request');
    await shows('section', /Counted so far.*cart&lt;b.*500 from the origin/s);
    await Promise.all([fail(), get(1, '/other')]);
    await shows('.urls tr', /GET files\.example\/cart&lt;b.*pop1.*500/s);
    expect(await page.locator('main').textContent()).not.toMatch(/secret|\/other/);
    await expectAccessible(page);
  });

  it('shows what the clients of a site have waited for at all PoPs', async () => {
    // A prompt response of the origin would hide behind the delays of a busy machine.
    origin.delayMs = 1_500;
    await http({ url: `${cluster.pops[1]?.ready.http}/late`, headers: { host: HOST, cookie: 'a=1' } });
    origin.delayMs = 0;
    await openView(page, '#/site/main');
    await shows('section', /What clients waited for.*in the last hour.*origin.*%.*presage advise/s);
  });

  it('offers no action to the token that only reads, and refuses one', async () => {
    await page.goto(await dashboardLink(cluster.pops[0]!.dataDir, true));
    await button('Purge…').waitFor({ state: 'hidden' });
    const purge = `import('/dashboard/rpc.ts').then(({ call }) => call('purge', { tag: 'a' })).catch(({ code }) => code)`;
    expect(await page.evaluate(purge)).toBe('RPC_READ_ONLY');
    expect(await page.locator('main').textContent()).not.toContain('not available');
    await page.goto(link.href);
  });

  it.each(['never', 'malformed%'])('gives advice for the unknown resource /%s', async (path) => {
    await openView(page, `#/resource/${HOST}/${path}`);
    await shows(
      'main',
      new RegExp(`${HOST}/${path}.*(At pop0|does not know)|does not know ${HOST}/${path}`, 's'),
    );
  });

  it('names a lost PoP, where its clients go, and the purge that it has missed', async () => {
    await until('the first hit on the copy is recorded', async () =>
      (await rpc().call('history', { pop: 'pop1' })).steps.some((rates) => rates && rates.savedHits > 0),
    );
    await cluster.pops[1]!.stop('SIGKILL');
    await rpc().call('purge', { tag: 'news' });
    await openView(page, '#/');
    await shows('tr.lost', 'pop1');
    await shows('.purges', '1 of 2, not pop1');
    await shows('.problems', 'Purges wait for it');
    expect(await page.title()).toMatch(/^pop1 is lost\. .* send its clients to pop0\. – Presage$/);
    await openView(page, '#/changes');
    await shows('h1', 'is in effect');
    for (const address of ['#/purges', '#/pop/pop1', '#/']) {
      await openView(page, address);
      await expectAccessible(page);
    }
    await openView(page, '#/changes');
    await shows('h2', /Version 1\s+by operator.key/);
    await expectAccessible(page);
    await openView(page, '#/');
    for (const name of ['overview', 'gain', 'history', 'spread', 'top', 'tail'] as const)
      expect(v.safeParse(METHODS[name].result, await rpc().call(name, {})).issues).toBeUndefined();
  });

  it('keeps history and the time of a loss when the daemon is killed and the page reloaded', async () => {
    const recorded = async () => ({
      steps: (await rpc().call('history', { pop: 'pop1', spanMs: 900_000 })).steps.filter(Boolean),
      lostAt: (await rpc().call('overview', {})).problems[0]?.since,
    });
    const before = await recorded();
    await cluster.pops[0]!.stop('SIGKILL');
    await shows('[role=alert]', 'pop0 does not respond.');
    await shows('tr.lost', 'pop1');
    await cluster.restart(0);
    await page.locator('.banner').waitFor({ state: 'detached' });
    expect(await recorded()).toEqual(before);
    const { steps } = (await rpc().call('sites', { site: 'main' })).history;
    expect(steps.some((rates) => rates && rates.requests > 0)).toBe(true);
    await page.reload();
    await openView(page, '#/pop/pop1');
    await shows('dl', 'Version');
    expect(await page.getByRole('slider').count()).toBe(1);
  });

  it('lists only PoPs with problems and the busiest ones in a large cluster', async () => {
    const { pops, problems } = await rpc().call('overview', {});
    const many = [
      ...pops,
      ...Array.from({ length: 298 }, (_, index) => ({ ...pops[0], name: `more${index}` })),
    ];
    const table = await page.evaluate<string>(
      `import('/dashboard/pops.ts').then(({ popSection }) => popSection(${JSON.stringify({ pops: many, problems })}).text)`,
    );
    expect(table.match(/scope="row"/g)).toHaveLength(12);
    expect(table).toMatch(/pop1.*289 others/s);
  });

  it('requests nothing from other hosts, and runs without script errors', () => {
    expect([...requested].filter(Boolean)).toEqual([link.host]);
    expect(errors).toEqual([]);
  });
});
