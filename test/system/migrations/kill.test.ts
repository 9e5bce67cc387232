import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { loadConfig } from '../../../node/config/config.ts';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import { http, scratch, startDaemon } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { FirstRelease, HOST } from './first-release.ts';
import { FINISHED, killRepeatedly } from './kills.ts';

const RESPONSES = 6_000;
const KILLS = 8;
const CLIENTS = 24;

it('a migration loses no response and no purge, however often it is killed', async () => {
  const dataDir = scratch(onTestFinished);
  const bodies = Array.from({ length: RESPONSES }, (_, number) =>
    randomBytes(number % 100 === 0 ? 1_200_000 : number % 50 === 0 ? 300_000 : 500),
  );
  // A migrated response is served only after the origin has confirmed it.
  const server = createServer(({ url = '' }, response) => {
    const body = bodies[Number(url.slice(1))];
    const headers = { etag: '"1"', 'cache-control': 'max-age=86400', 'content-length': body?.length ?? 0 };
    response.writeHead(200, headers).end(body);
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const old = await FirstRelease.create(loadConfig({ flags: { 'data-dir': dataDir, origin } }));
  for (const [number, body] of bodies.entries())
    await old.store({ path: `/${number}`, body, isEncrypted: number % 3 === 0 });
  await old.purge(old.identity.self, 1, 'prefix', '/7');
  await old.database.close();

  const flags = ['--origin', origin, '--http', '127.0.0.1:0', '--dns', '127.0.0.1:0'];
  const messages = await killRepeatedly(dataDir, flags, { kills: KILLS, largeMs: 100 });
  // On a fast disk, the last kills may come too late.
  expect(messages.filter((message) => message !== FINISHED).length).toBeGreaterThanOrEqual(KILLS / 2);

  const daemon = await startDaemon(dataDir, flags);
  onTestFinished(async () => void (await daemon.stop()));
  const wrong: string[] = [];
  await forEachOf(bodies, CLIENTS, async (body, number) => {
    const response = await http({ url: `${daemon.ready.http}/${number}`, headers: { host: HOST } });
    const status = String(response.headers['cache-status']);
    const isPurged = String(number).startsWith('7');
    if (!response.body.equals(body) || status.includes('uri-miss') !== isPurged)
      wrong.push(`${number}: ${status}`);
  });
  expect(wrong.slice(0, 20)).toEqual([]);
  expect(await daemon.rpc('store.check')).toMatchObject({ damaged: 0 });
});
