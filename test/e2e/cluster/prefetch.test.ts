import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer, type OutgoingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { gzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { freePort } from '../../support/ports.ts';
import { startCluster } from '../cluster.ts';
import { type Daemon, http, PROGRAM, scratch, until } from '../daemon.ts';

const HOST = 'site.test';
const HTML = { 'content-type': 'text/html' };
const files = new Map<string, [OutgoingHttpHeaders, string | Buffer]>();
const requested: string[] = [];
const origin = createServer(({ url = '' }, response) => {
  requested.push(url);
  const [headers, body] = files.get(url) ?? [{}, url];
  response
    .writeHead(url === '/walk/6.ts' ? 404 : 200, { 'cache-control': 'max-age=600', ...headers })
    .end(body);
});
const directory = scratch(afterAll);
let first: Daemon;
let second: Daemon;

const get = (pop: Daemon, path: string, headers = {}) =>
  http({ url: pop.ready.http + path, headers: { host: HOST, 'accept-encoding': 'gzip', ...headers } });
const countStored = async (pop: Daemon, prefix: string) =>
  (await pop.rpc<{ replicas: unknown[] }>('replicas', { prefix: HOST + prefix })).replicas.length;
const stored = (pop: Daemon, prefix: string, count = 1) =>
  until(`${prefix} is stored`, async () => (await countStored(pop, prefix)) >= count);

describe('Prefetching', () => {
  beforeAll(async () => {
    await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
    const url = `http://127.0.0.1:${(origin.address() as AddressInfo).port}`;
    const site = `prefetch = true\n[[sites]]\nid = "off"\nhosts = ["off.test"]\norigin = "${url}"\nprefetch = false\n[[sites]]\nid = "private"\nhosts = ["private.test"]\norigin = "${url}"\nprefetch = true\nprivate = true\naccessKeys = ["k"]`;
    const cluster = await startCluster(directory, 2, { origin: url, site, epoch: '30s', founders: false });
    [first, second] = cluster.pops as [Daemon, Daemon];
    await cluster.meshed();
  }, 180_000);
  afterAll(async () => {
    await Promise.all([first, second].map((pop) => pop.stop('SIGKILL')));
    origin.close();
  });

  it('fetches the parts of a compressed page and of its style sheet, and nothing forbidden', async () => {
    files.set('/other', [HTML, '<img src=/no>']);
    await get(first, '/other', { host: 'off.test' });
    await get(first, '/other', { authorization: 'Basic eDp5' });
    const page = '<img src=//third.test/no><img src="/no?token=1"><link rel=stylesheet href=/a/s.css>';
    files.set('/page', [
      { ...HTML, 'content-encoding': 'gzip', link: '</a/l.js>; rel=preload' },
      gzipSync(page),
    ]);
    files.set('/a/s.css', [{ 'content-type': 'text/css' }, 'p { background: url(p.png) }']);
    await get(first, '/page');
    await stored(first, '/a/', 3);
    expect((await get(first, '/a/p.png')).headers['cache-status']).toContain('; hit');
    expect(requested.filter((path) => path.startsWith('/no'))).toEqual([]);
  });

  it('keeps parts with a query at the PoP of the client', async () => {
    const [prefix, control] = ['/query/i?', 'max-age=600'];
    const page = Array.from({ length: 12 }, (_, i) => `<img src="${prefix}${i}">`).join('');
    files.set(`/${control}`, [{ ...HTML, 'cache-control': control }, page]);
    await get(first, `/${control}`);
    await stored(first, prefix.slice(0, 6), 12);
    expect(await countStored(second, prefix.slice(0, 6))).toBe(0);
  });

  it('does not serve a prefetched part of a private site without a signature', async () => {
    files.set('/members', [HTML, '<img src=/secret.png>']);
    const sign = ['sign', 'http://private.test/members', '--dir', directory, '--expires', '1h', '--json'];
    const signed = new URL(JSON.parse(`${execFileSync(process.execPath, [PROGRAM, ...sign])}`).url);
    const host = 'private.test';
    expect((await get(first, signed.pathname + signed.search, { host })).status).toBe(200);
    await until('the part is prefetched', () => requested.includes('/secret.png'));
    for (const pop of [first, second]) expect((await get(pop, '/secret.png', { host })).status).toBe(401);
  });

  it('fetches a new live segment to both PoPs before any client has seen it in the playlist', async () => {
    const headers = { 'cache-control': 'max-age=1' };
    // A PoP follows a playlist for three target durations after the last request.
    const playlist = '#EXTM3U\n#EXT-X-TARGETDURATION:20\n#EXTINF:4,\nold.ts\n';
    files.set('/live/index.m3u8', [headers, playlist]);
    await Promise.all([first, second].map((pop) => get(pop, '/live/index.m3u8')));
    files.set('/live/index.m3u8', [headers, `${playlist}#EXTINF:4,\nnew.ts\n`]);
    for (const pop of [first, second]) await stored(pop, '/live/new.ts');
  });
});
