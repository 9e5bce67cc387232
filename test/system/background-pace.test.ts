import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Readable } from 'node:stream';
import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';

it('an origin that answers a refresh with Retry-After gets only the requests of clients', async () => {
  const background: string[] = [];
  const origin = createServer(({ url = '', headers }, response) => {
    if (headers['sec-purpose']) background.push(url);
    const isLimited = url === '/greedy' || (headers['sec-purpose'] && url.startsWith('/page'));
    if (isLimited) response.writeHead(429, { 'retry-after': '300' }).end();
    else response.writeHead(200, { 'cache-control': 'max-age=4' }).end(url);
  });
  await once(origin.listen(0, '127.0.0.1'), 'listening');
  const { port } = origin.address() as AddressInfo;
  const pop = await startDaemon(scratch(onTestFinished), ['--origin', `http://127.0.0.1:${port}`]);
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    origin.close().closeAllConnections();
  });
  const statusOf = async (path: string) =>
    (await http({ url: `${pop.ready.http}${path}`, headers: { host: 'www.test' } })).status;

  // The 429 of a client pauses nothing.
  expect(await statusOf('/greedy')).toBe(429);
  await until('a refresh', async () => (await statusOf('/page')) === 200 && background.length > 0);
  const stdin = Readable.from([Buffer.from('http://www.test/listed\n')]);
  const preload = await presage(['preload', '-', '--data-dir', pop.dataDir], { stdin });
  expect(preload).toMatchObject({ code: 0 });
  await until('further refreshes are due', async () => {
    for (let page = 0; page < 20; page += 1) expect(await statusOf(`/page/${page}`)).toBe(200);
    const { limits } = await pop.rpc<Result<'status'>>('status');
    return (limits.find(({ name }) => name === 'origin.background')?.rejected ?? 0) >= 20;
  });
  expect(background).toEqual(['/page']);
  // A client takes the waiting request of the preload along.
  expect([await statusOf('/listed'), background]).toEqual([200, ['/page', '/listed']]);
  expect(await pop.stop()).toBe(0);
});
