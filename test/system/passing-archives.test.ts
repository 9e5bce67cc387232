import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { MIB } from '../support/file-origin.ts';
import { freePort } from '../support/ports.ts';

it('keeps popular files while archives pass that together exceed the store', async () => {
  const archives = Array.from({ length: 6 }, (_, at) => `/archive/${at}`);
  const popular = Array.from({ length: 30 }, (_, at) => `/popular/${at}`);
  const allSent = Promise.withResolvers<void>();
  let sent = 0;
  const origin = createServer(({ url = '' }, response) => {
    const body = randomBytes(archives.includes(url) ? 16 * MIB : 100_000);
    response.writeHead(200, { 'cache-control': 'max-age=3600', 'content-length': body.length });
    if (!archives.includes(url)) return void response.end(body);
    // No archive ends before all have nearly arrived.
    response.write(body.subarray(1), () => ++sent === archives.length && allSent.resolve());
    void allSent.promise.then(() => response.end('.'));
  });
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(origin.address() as AddressInfo).port}`;
  const pop = await startDaemon(scratch(onTestFinished), ['--origin', url, '--storage-budget', '64MiB']);
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    origin.close().closeAllConnections();
  });
  const get = (path: string) => http({ url: pop.ready.http + path });
  for (const path of [...popular, ...popular, ...popular]) await get(path);
  for (const { body } of await Promise.all(archives.map(get))) expect(body.length).toBe(16 * MIB);
  for (const path of popular) expect((await get(path)).headers['cache-status'], path).toContain('; hit');
});
