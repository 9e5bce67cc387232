import { randomBytes } from 'node:crypto';
import type { ServerResponse } from 'node:http';
import { request } from 'undici';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';
import { FileOrigin, MIB } from '../support/file-origin.ts';
import { elapse } from '../support/real-time.ts';

const FRESH = { 'cache-control': 'max-age=3600' };

async function start(origin: string, variable: string) {
  const pop = await startDaemon(scratch(onTestFinished), ['--origin', origin], undefined, ['env', variable]);
  onTestFinished(async () => void (await pop.stop('SIGKILL')));
  const url = `http://${pop.ready.http?.replace('http://', '')}`;
  const get = (path: string, headers = {}) => http({ url: url + path, headers });
  const isHit = async (path: string) => (await get(path)).headers['cache-status']?.includes('; hit');
  return { pop, url, get, isHit };
}

describe('What one client or purge does to the others', () => {
  it.each(['1', '2'])(
    'a purge cuts no stored download, and no client joins that (threads: %s)',
    async (threads) => {
      const origin = new FileOrigin();
      onTestFinished(() => origin.close());
      origin.fields = { 'content-type': 'video/mp4' };
      const film = origin.put('/film', randomBytes(40 * MIB), '"same"');
      const { pop, url, get, isHit } = await start(await origin.listen(), `PRESAGE_HTTP_THREADS=${threads}`);
      await expect.poll(() => isHit('/film')).toBe(true);
      const { body } = await request(`${url}/film`);
      origin.refuse = () => [404];
      await pop.rpc('purge', { url: `${url}/film` });
      // Purged slices are swept in the background.
      await elapse(1_500, 'expiry');
      expect((await get('/film')).status).toBe(404);
      origin.refuse = () => undefined;
      const next = origin.put('/film', randomBytes(40 * MIB), '"new"');
      expect((await get('/film')).body.equals(next)).toBe(true);
      expect(Buffer.from(await body.arrayBuffer()).equals(film)).toBe(true);
    },
  );

  it('the death of a peer cuts no download, with or without a session', async () => {
    const origin = new FileOrigin();
    onTestFinished(() => origin.close());
    const files = [0, 1, 2, 3].map((at) => origin.put(`/${at}`, randomBytes(7 * MIB)));
    const cluster = await startCluster(scratch(onTestFinished), 2, {
      origin: await origin.listen(),
      site: 'shield = "off"',
      waitsForPeers: true,
    });
    onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
    await cluster.meshed();
    const [pop, holder] = [cluster.pops[0]!, cluster.pops[1]!];
    const host = 'files.example';
    for (const at of files.keys()) await http({ url: `${holder.ready.http}/${at}`, headers: { host } });
    await expect
      .poll(async () => JSON.stringify(await pop.rpc('tag', { resource: `http://${host}/3` })))
      .toContain('pop1');
    const downloads = files.map(async (file, at) => {
      const { body } = await request(`${pop.ready.http}/${at}`, {
        headers: { host, ...(at % 2 && { cookie: 'session=1' }) },
      });
      holder.process.kill('SIGKILL');
      return Buffer.from(await body.arrayBuffer()).equals(file);
    });
    expect(await Promise.all(downloads)).toEqual([true, true, true, true]);
  });

  it('archives, forms, purges of other tags and long polls leave the rest alone', async () => {
    const held: ServerResponse[] = [];
    const origin = await startOrigin(async ({ url = '', headers }, response) => {
      if (url.startsWith('/held')) held.push(response);
      else if (url === '/form') response.writeHead(303, { location: '/1' }).end();
      else if (url !== '/archive') {
        const fields = { ...FRESH, etag: '"a"', 'content-length': 300_000 };
        response.writeHead(headers['if-none-match'] ? 304 : 200, fields).end(randomBytes(300_000));
      } else {
        response.writeHead(200, FRESH);
        for (let part = 0; part < 90; part++)
          await new Promise((written) => response.write(Buffer.alloc(MIB), written));
        response.end();
      }
    });
    onTestFinished(origin.close);
    const { pop, url, get, isHit } = await start(origin.url, 'PRESAGE_STORAGE_BUDGET=64MiB');
    const files = Array.from({ length: 100 }, (_, file) => `/${file}`);
    for (const file of files) await get(file);
    for (const _ of [1, 2]) expect((await get('/archive')).body.length).toBe(90 * MIB);
    for (const file of files) expect(await isHit(file), file).toBe(true);

    for (const _ of [1, 2, 3]) {
      await http({ url: `${url}/form`, method: 'POST' });
      expect((await get('/1')).headers['cache-status']).toContain('fwd-status=304');
    }

    const readers = [];
    for (let reader = 0; reader < 5; reader++) {
      readers.push(get('/held/page'));
      await expect.poll(() => held.length).toBe(1);
      await pop.rpc('purge', { site: 'default', tag: `other-${reader}` });
    }
    held
      .pop()
      ?.writeHead(200, { ...FRESH, 'surrogate-key': 'page' })
      .end();
    await Promise.all(readers);
    expect(held).toEqual([]);

    const polls = Array.from({ length: 270 }, (_, member) =>
      get(`/held/${member}`, { cookie: `session=${member}` }),
    );
    await expect.poll(() => held.length).toBe(270);
    expect((await get('/new', { cookie: 'session=next' })).status).toBe(200);
    for (const response of held) response.end();
    await Promise.all(polls);
  });
});
