import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Client } from 'undici';
import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { Browsers, inLanes } from '../bench/bystander/browsers.ts';
import { HOST } from '../bench/typical/traffic.ts';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';
import { elapse } from '../support/real-time.ts';

/** Each is a network of its own. More than the gates of two threads and of the main thread take for a few. */
const CLIENTS = 1_500;
const PATIENCE_MS = 10_000;

it.each(['1', '2'])(
  'refuses only new fetches that have waited too long in a flood, and counts them (threads: %s)',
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
    const directory = scratch(onTestFinished);
    const config = join(directory, 'presage.toml');
    writeFileSync(
      config,
      `[[sites]]\nid = "a"\nhosts = ["*"]\norigin = "${origin.url}"\ncors.origins = ["*"]\n`,
    );
    const flags = ['--config', config, '--http-threads', threads, '--http-origin-timeout', '5m'];
    const pop = await startDaemon(join(directory, 'data'), flags);
    onTestFinished(async () => void (await pop.stop('SIGKILL')));
    const url = pop.ready.http ?? '';
    const crowd = Array.from(
      { length: CLIENTS },
      (_, at) => new Client(url, { localAddress: `127.${16 + (at >> 8)}.${at & 255}.1` }),
    );
    const visitor = new Browsers(url, { connections: 1, networks: 1, first: 9 });
    onTestFinished(
      async () => void (await Promise.all([visitor.close(), ...crowd.map((one) => one.destroy())])),
    );
    const get = async (client: Client, path: string) => {
      const startedAt = performance.now();
      const sent = { host: HOST, origin: 'https://player.example' };
      const { statusCode, headers, body } = await client.request({ method: 'GET', path, headers: sent });
      await body.dump();
      const hasWaited = performance.now() - startedAt >= PATIENCE_MS - 100;
      return { status: statusCode, hasWaited, cors: headers['access-control-allow-origin'] };
    };
    for (const client of crowd) await get(client, '/popular');
    const viewers = [await fetch(`${url}/viral`)];

    const results: Awaited<ReturnType<typeof get>>[] = [];
    const refusals = () => results.filter(({ status }) => status !== 200);
    let isFlooding = true;
    let serial = 0;
    const flood = crowd.map((client) =>
      inLanes(
        1,
        () => isFlooding,
        async () => results.push(await get(client, `/new/${serial++}`)),
      ),
    );
    await expect.poll(() => results.length).toBeGreaterThan(300);
    for (let visit = 0; visit < 20; visit += 1) expect(await visitor.get('/popular')).toBe(200);
    while (viewers.length < 30) viewers.push(await fetch(`${url}/viral`));
    expect(new Set(viewers.map(({ status }) => status))).toEqual(new Set([200]));
    await Promise.all(viewers.map(({ body }) => body?.cancel()));
    expect((await http({ url: `${url}/checkout`, method: 'POST', body: 'order' })).status).toBe(200);
    expect(await pop.rpc('purge', { url: `http://${HOST}/popular`, wait: true })).toMatchObject({
      complete: true,
    });
    // A fast machine would serve this crowd in time, so take its processor away.
    while (refusals().length === 0) {
      pop.process.kill('SIGSTOP');
      await elapse(PATIENCE_MS, 'slowness');
      pop.process.kill('SIGCONT');
      const before = results.length;
      await expect.poll(() => results.length).toBeGreaterThan(before + 300);
    }
    isFlooding = false;
    await Promise.all(flood);

    const refused = refusals();
    expect(refused).toEqual(refused.map(() => ({ status: 503, hasWaited: true, cors: '*' })));
    expect(await visitor.get('/new/last')).toBe(200);
    const rejected = async () =>
      (await pop.rpc<Result<'status'>>('status')).limits.find(({ name }) => name === 'http.fetches')
        ?.rejected;
    await expect.poll(rejected).toBe(refused.length);
  },
);
