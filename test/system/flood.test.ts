import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { Browsers, inLanes } from '../bench/bystander/browsers.ts';
import { HOST } from '../bench/typical/traffic.ts';
import { scratch, startDaemon } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';

/** More than a standing queue has places. */
const CLIENTS = 1_500;

it.each(['1', '2'])(
  'refuses only new fetches during a flood, and counts them (threads: %s)',
  async (threads) => {
    const origin = await startOrigin(({ url }, response) => {
      response.writeHead(200, {
        'cache-control': 'max-age=3600',
        'content-length': url === '/viral' ? 1e6 : 2,
      });
      if (url !== '/viral') return void response.end('ok');
      // This fill lasts for the whole flood, and never stalls.
      const timer = setInterval(() => response.write('.'), 100);
      response.once('close', () => clearInterval(timer));
    });
    onTestFinished(() => origin.close());
    const pop = await startDaemon(scratch(onTestFinished), [
      '--origin',
      origin.url,
      '--http-threads',
      threads,
    ]);
    onTestFinished(async () => void (await pop.stop('SIGKILL')));
    const url = pop.ready.http ?? '';
    const crowd = new Browsers(url, { connections: CLIENTS, networks: 1_000, first: 16 });
    const visitor = new Browsers(url, { connections: 1, networks: 1, first: 9 });
    onTestFinished(async () => void (await Promise.all([crowd.close(), visitor.close()])));
    await crowd.connect('/popular');
    const viewers = [await fetch(`${url}/viral`)];

    const statuses: (number | undefined)[] = [];
    let isFlooding = true;
    let serial = 0;
    const flood = inLanes(
      CLIENTS,
      () => isFlooding,
      async () => statuses.push(await crowd.get(`/new/${serial++}`)),
    );
    await expect.poll(() => statuses.includes(503), { timeout: 300_000 }).toBe(true);
    for (let visit = 0; visit < 20; visit += 1) expect(await visitor.get('/popular')).toBe(200);
    while (viewers.length < 30) viewers.push(await fetch(`${url}/viral`));
    expect(new Set(viewers.map(({ status }) => status))).toEqual(new Set([200]));
    await Promise.all(viewers.map(({ body }) => body?.cancel()));
    expect(await pop.rpc('purge', { url: `http://${HOST}/popular`, wait: true })).toMatchObject({
      complete: true,
    });
    isFlooding = false;
    await flood;

    expect(new Set(statuses)).toEqual(new Set([200, 503]));
    expect(await visitor.get('/new/last')).toBe(200);
    const rejected = async () =>
      (await pop.rpc<Result<'status'>>('status')).limits.find(({ name }) => name === 'http.fetches')
        ?.rejected;
    await expect.poll(rejected).toBe(statuses.filter((status) => status === 503).length);
  },
);
