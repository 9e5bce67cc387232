import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../../e2e/cluster.ts';
import { http, scratch, until } from '../../e2e/daemon.ts';
import { startOrigin } from '../../integration/http/origin.ts';
import { isAudit } from '../../support/audits.ts';
import { elapse } from '../../support/real-time.ts';
import { type ServedFile, serveFile } from '../../support/served-file.ts';

const MIB = 1 << 20;
const headers = { 'cache-control': 'max-age=3600' };

async function start(files: Record<string, ServedFile>, site: string) {
  const origin = await startOrigin((request, response) => {
    const file = files[request.url ?? ''];
    if (file && request.method !== 'POST' && !request.headers.cookie)
      return serveFile(file, request, response);
    response.writeHead(200, { 'cache-control': 'private' }).end('member');
  });
  const cluster = await startCluster(scratch(onTestFinished), 3, {
    origin: origin.url,
    site,
    waitsForPeers: true,
    flags: () => ['--http-trusted', '127.0.0.1/32'],
  });
  onTestFinished(async () => {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    await origin.close();
  });
  await cluster.meshed();
  const pop = (index: number) => cluster.pops[index]!;
  const get = (index: number, path: string, more = {}, method = 'GET') =>
    http({ url: pop(index).ready.http + path, method, headers: { host: 'www.test', ...more } });
  const isHit = async (index: number, path: string) =>
    /; hit(?!.*storing)/.test(String((await get(index, path)).headers['cache-status']));
  const asked = (path: string) => origin.seen.filter((one) => one.url === path && !isAudit(one));
  return { origin, cluster, pop, get, isHit, asked };
}

describe('PoPs that return without the one that has purged', () => {
  it('fetch each earlier response again, and join no earlier slice with new bytes', async () => {
    const files = {
      '/purged': { body: 'old', headers },
      '/kept': { body: 'kept', headers },
      '/whole.bin': { body: Buffer.alloc(9 * MIB, 'w'), headers },
      '/part.bin': { body: Buffer.alloc(20 * MIB, 'a'), headers },
    };
    const { cluster, pop, get, isHit } = await start(files, 'warm = false\nshield = "off"');
    for (const index of [0, 1]) {
      for (const path of ['/purged', '/kept', '/whole.bin']) await until('stored', () => isHit(index, path));
      await get(index, '/part.bin', { range: `bytes=0-${2 * MIB - 1}` });
    }
    await Promise.all([pop(0).stop(), pop(1).stop()]);
    files['/purged'].body = 'newer';
    files['/part.bin'].body = Buffer.alloc(20 * MIB, 'b');
    // Both large files keep their ETag.
    files['/whole.bin'].body = Buffer.alloc(9 * MIB, 'x');
    for (const path of ['/purged', '/part.bin', '/whole.bin'])
      await pop(2).rpc('purge', { url: `http://www.test${path}` });
    await pop(2).stop();

    for (const running of [[0], [0, 1]]) {
      const index = running.at(-1)!;
      await cluster.restart(index);
      if (index > 0) await cluster.meshed();
      for (const _ of [1, 2, 3]) expect((await get(index, '/purged')).text).toBe('newer');
      for (const _ of [1, 2])
        expect((await get(index, '/part.bin')).text).toBe(String(files['/part.bin'].body));
      for (const path of ['/kept', '/whole.bin'] as const) {
        expect((await get(index, path)).text === String(files[path].body), path).toBe(true);
        await until('it is a hit again', () => isHit(index, path));
      }
    }
  });

  it('keep their hits if a peer has run throughout', async () => {
    const { cluster, pop, isHit, asked } = await start({ '/a': { body: 'a', headers } }, '');
    await until('stored', () => isHit(1, '/a'));
    await Promise.all([pop(1).stop(), pop(2).stop()]);
    const before = asked('/a').length;
    await cluster.restart(1);
    await until('it is valid', async () => {
      const { replicas } = await pop(1).rpc<{ replicas: { standing: string }[] }>('replicas');
      return replicas[0]?.standing === 'valid';
    });
    expect([await isHit(1, '/a'), asked('/a').length]).toEqual([true, before]);
  });
});

describe('A cluster under a preset', () => {
  it('confirms a public file once, and gives that of the office to no stranger', async () => {
    const office = { 'x-forwarded-for': '192.0.2.1' };
    const files = { '/public.zip': { body: 'a' }, '/office.zip': { body: 'a', allowed: ['192.0.2.1'] } };
    const { get, asked } = await start(files, 'preset = "static"\nshield = "home"');
    for (const path of Object.keys(files))
      for (const index of [0, 1, 2]) expect((await get(index, path, office)).status).toBe(200);
    for (const index of [2, 1, 0]) {
      const stranger = { 'x-forwarded-for': `203.0.113.${index}` };
      expect((await get(index, '/public.zip', stranger)).status).toBe(200);
      expect((await get(index, '/office.zip', stranger)).status).toBe(403);
    }
    expect(asked('/public.zip').map(({ headers }) => headers['x-forwarded-for'])).toEqual([
      '192.0.2.1',
      '198.51.100.1',
    ]);
  });
});

describe('Warming', () => {
  it('skips a URL that a session has written, at every PoP', async () => {
    const files = { '/account': { body: 'guest', headers }, '/guestbook': { body: 'guest', headers } };
    const { get, isHit, asked } = await start(files, '');
    for (let round = 0; round < 4; round++) {
      for (const path of Object.keys(files))
        for (const index of [0, 1, 2]) await until('stored', () => isHit(index, path));
      await elapse(1_000, 'pace');
    }
    const member = { cookie: 'session=1' };
    await get(0, '/account', member, 'POST');
    await get(0, '/guestbook', {}, 'POST');
    await until('the other URL is warmed', async () => asked('/guestbook').at(-1)?.method === 'GET');
    await elapse(2_000, 'silence');
    for (const index of [0, 1, 2]) expect((await get(index, '/account', member)).text).toBe('member');
  });
});
