import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';
import { freePort } from '../support/ports.ts';

it('an origin that answers a refresh with Retry-After gets only the requests of clients', async () => {
  const background: string[] = [];
  const origin = createServer(({ url = '', headers }, response) => {
    if (headers['sec-purpose']) background.push(url);
    const isLimited = url === '/greedy' || (headers['sec-purpose'] && url.startsWith('/page'));
    if (isLimited) response.writeHead(429, { 'retry-after': '300' }).end();
    else response.writeHead(200, { 'cache-control': 'max-age=4' }).end(url);
  });
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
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

it('stale-while-revalidate and rehearsals obey Retry-After, and one client cannot pause the rehearsal', async () => {
  const seen: string[] = [];
  let isLimited = false;
  const origin = createServer(({ url = '' }, response) => {
    seen.push(url);
    if (isLimited) response.writeHead(429, { 'retry-after': '300' }).end();
    else
      response
        .writeHead(200, { 'cache-control': 'max-age=1, stale-while-revalidate=600', age: '2' })
        .end(url);
  });
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(origin.address() as AddressInfo).port}`;
  const file = join(scratch(onTestFinished), 'presage.toml');
  const write = (at: string) =>
    writeFileSync(file, `[[sites]]\nid = "www"\nhosts = ["www.test"]\norigin = "${at}"`);
  write(url);
  const pop = await startDaemon(scratch(onTestFinished), ['--config', file]);
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    origin.close().closeAllConnections();
  });
  const statusOf = async (path: string, headers = {}) =>
    (await http({ url: `${pop.ready.http}${path}`, headers: { host: 'www.test', ...headers } })).status;
  const rejected = async () =>
    (await pop.rpc<Result<'status'>>('status')).limits.find(({ name }) => name === 'origin.background')
      ?.rejected ?? 0;

  for (const path of ['/a', '/b', '/c']) await statusOf(path);
  isLimited = true;
  await until(
    'a revalidation is dropped',
    async () => (await statusOf('/a')) === 200 && (await rejected()) > 0,
  );
  const before = await rejected();
  expect([await statusOf('/b'), await statusOf('/c', { cookie: '_ga=1' })]).toEqual([200, 200]);
  await until('both are dropped', async () => (await rejected()) >= before + 2);
  expect(seen.splice(0)).toEqual(['/a', '/b', '/c', '/a']);

  write(`${url}/v2`);
  const rehearse = () => presage(['apply', file, '--dry-run', '--data-dir', pop.dataDir]);
  await rehearse();
  expect(seen.splice(0)).not.toEqual([]);
  expect((await rehearse()).out).toContain('503 (ORIGIN_BUSY)');
  expect(seen).toEqual([]);
});
