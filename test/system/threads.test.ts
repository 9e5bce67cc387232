import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { getPriority } from 'node:os';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import type { Client } from 'undici';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { READ_VARIANTS_MAX } from '../../node/storage/store-view.ts';
import { http, scratch, startDaemon } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { freePort } from '../support/ports.ts';
import { connectToEachThread, get } from '../support/thread-clients.ts';

const directory = scratch(afterAll);
const PATH = '/news/a';

describe.skipIf(process.platform !== 'linux')('A daemon with two HTTP threads', () => {
  it.each(['off', 'json'])(
    'purges their copies and counts their hits, with the access log %s',
    async (format) => {
      const origin = await startOrigin();
      onTestFinished(() => origin.close());
      const dataDir = join(directory, format);
      const flags = ['--origin', origin.url, '--http-threads', '2', '--access-log', format];
      const daemon = await startDaemon(dataDir, flags);
      const url = daemon.ready.http ?? '';
      const status = () => daemon.rpc<Result<'status'>>('status');
      const states = async () => (await status()).httpThreads;
      const clients = await connectToEachThread(url, states);
      let [requests, version] = [0, 1];
      const readUntilCopied = async () => {
        const before = await states();
        while ((await states()).some(({ hits }, at) => hits === before[at]?.hits))
          for (const client of [...clients, ...clients, ...clients]) {
            expect((await get(client, PATH)).body.equals(bodyOf(PATH, version, 4_000))).toBe(true);
            requests += 1;
          }
      };
      await readUntilCopied();
      for (const purge of [
        { url: url + PATH },
        { tag: 'dir-news', soft: true },
        { prefix: `${url}/news/` },
      ]) {
        origin.versions.set(PATH, ++version);
        await daemon.rpc('purge', purge);
        await readUntilCopied();
      }
      await expect
        .poll(async () => (await status()).requests)
        .toMatchObject({ total: requests, bytes: requests * 4_000 });
      const { text } = await http({ socketPath: join(dataDir, 'rpc.sock'), path: '/metrics' });
      const counts = [...text.matchAll(/^presage_http_requests_total\S* (\d+)/gm)];
      expect(counts.reduce((sum, [, count]) => sum + Number(count), 0)).toBe(requests);
      expect(await daemon.stop()).toBe(0);
      if (format !== 'off')
        expect(readFileSync(join(dataDir, 'access.log'), 'utf8').split(PATH)).toHaveLength(requests + 1);
    },
  );

  const mayRaise = Number(spawnSync('nice', ['-n', '-10', 'nice']).stdout) === getPriority() - 10;
  it.runIf(mayRaise)('gives only them a higher priority', async () => {
    const flags = ['--origin', 'http://127.0.0.1:9', '--http-threads', '2'];
    const daemon = await startDaemon(join(directory, 'priority'), flags, undefined, []);
    onTestFinished(async () => void (await daemon.stop()));
    const steps = readdirSync(`/proc/${daemon.process.pid}/task`).map(
      (id) => getPriority(Number(id)) - getPriority(),
    );
    expect(steps.filter((step) => step < 0)).toEqual([-10, -10]);
  });

  it('lets them read responses that have left the memory, until these are purged or changed', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    // A body in its entry, and one in a file of its own.
    origin.sizeOf = (path) => (path.endsWith('large') ? 100_000 : 4_000);
    const flags = ['--origin', origin.url, '--http-threads', '2', '--storage-memory', '1MiB'];
    const daemon = await startDaemon(join(directory, 'disk'), flags);
    const url = daemon.ready.http ?? '';
    const states = async () => (await daemon.rpc<Result<'status'>>('status')).httpThreads;
    const [first, second] = (await connectToEachThread(url, states)) as [Client, Client];
    const read = async (client: Client, path: string) => {
      const expected = bodyOf(path, origin.versions.get(path) ?? 1, origin.sizeOf(path));
      expect((await get(client, path)).body.equals(expected), path).toBe(true);
    };
    const changes: Record<string, (path: string) => Promise<unknown>> = {
      url: (path) => daemon.rpc('purge', { url: url + path }),
      tag: () => daemon.rpc('purge', { tag: 'dir-tag' }),
      post: async (path) => (await first.request({ method: 'POST', path })).body.dump(),
      prefix: () => daemon.rpc('purge', { prefix: `${url}/prefix/` }),
    };
    const pathsOf = (name: string) => [`/${name}/small`, `/${name}/large`];
    for (const path of Object.keys(changes).flatMap(pathsOf)) {
      await read(first, path);
      await expect.poll(async () => (await get(first, path)).headers['cache-status']).toMatch(/hit; ttl/);
    }
    for (let filler = 0; filler < 300; filler += 1) await read(first, `/filler/${filler}`);
    const relayed = async () => (await states())[1]?.relayed ?? 0;
    await read(second, '/site');
    const before = await relayed();
    for (const other of ['/o/', '/other/']) await daemon.rpc('purge', { prefix: url + other });
    for (const path of Object.keys(changes).flatMap(pathsOf)) await read(second, path);
    // Two resources may share a counter of changes, which costs a request to the main thread.
    expect((await relayed()) - before).toBeLessThan(3);
    for (const [name, change] of Object.entries(changes))
      for (const path of pathsOf(name)) {
        origin.versions.set(path, 2);
        await change(path);
        for (const client of [second, first]) await read(client, path);
      }
    expect(await daemon.stop()).toBe(0);
  });

  it('lets them relay a resource with many variants, instead of reading all of these for each request', async () => {
    const origin = createServer(({ headers }, response) =>
      response
        .writeHead(200, { 'cache-control': 'max-age=600', vary: 'User-Agent' })
        .end(headers['user-agent']),
    ).listen(await freePort(), '127.0.0.1');
    await once(origin, 'listening');
    onTestFinished(() => void origin.close());
    const { port } = origin.address() as AddressInfo;
    const flags = ['--origin', `http://127.0.0.1:${port}`, '--http-threads', '2'];
    const daemon = await startDaemon(join(directory, 'variants'), flags);
    const states = async () => (await daemon.rpc<Result<'status'>>('status')).httpThreads;
    const [first, second] = (await connectToEachThread(daemon.ready.http ?? '', states)) as [Client, Client];
    const agents = Array.from({ length: 2 * READ_VARIANTS_MAX }, (_, at) => `browser/${at}`);
    const read = async (client: Client, agent: string) => {
      const { body, headers } = await get(client, PATH, { 'user-agent': agent });
      expect(String(body)).toBe(agent);
      return headers['cache-status'];
    };
    for (const agent of agents) await expect.poll(() => read(first, agent)).toMatch(/hit; ttl/);
    for (const agent of agents) expect(await read(second, agent)).toMatch(/hit; ttl/);
    const hits = async () => (await states())[1]?.hits ?? 0;
    expect(await hits()).toBe(0);
    // A popular variant still becomes a copy.
    await expect.poll(() => read(second, 'browser/0').then(hits)).toBeGreaterThan(0);
    expect(await daemon.stop()).toBe(0);
  });

  it('lets them serve the first hit on a proactive replica, and counts it among many others', async () => {
    const images = Array.from({ length: 8 }, (_, at) => `/${at}.png`);
    const origin = createServer(({ url }, response) => {
      const type = url === '/' ? 'text/html' : 'image/png';
      response.writeHead(200, { 'cache-control': 'max-age=600', 'content-type': type });
      response.end(url === '/' ? images.map((path) => `<img src="${path}">`).join('') : url);
    }).listen(await freePort(), '127.0.0.1');
    await once(origin, 'listening');
    onTestFinished(() => void origin.close());
    const { port } = origin.address() as AddressInfo;
    const flags = ['--origin', `http://127.0.0.1:${port}`, '--http-threads', '2', '--http-prefetch', 'on'];
    const daemon = await startDaemon(join(directory, 'proactive'), flags);
    const status = () => daemon.rpc<Result<'status'>>('status');
    const states = async () => (await status()).httpThreads;
    const [client] = (await connectToEachThread(daemon.ready.http ?? '', states)) as [Client];
    const before = (await status()).storage.replicas;
    await get(client, '/');
    await expect.poll(async () => (await status()).storage.replicas).toBe(before + 1 + images.length);
    // After these, the thread reports only a sample.
    for (let hit = 0; hit < 2_000; hit += 1) await get(client, '/popular.png');
    const relayed = async () => (await states())[0]?.relayed ?? 0;
    const relayedBefore = await relayed();
    for (const path of [...images, ...images]) expect(String((await get(client, path)).body)).toBe(path);
    // A spot check may take one.
    expect((await relayed()) - relayedBefore).toBeLessThan(3);
    await expect.poll(async () => (await status()).requests.mirroredHits).toBe(images.length);
    expect(await daemon.stop()).toBe(0);
  });

  it('lets them serve every kind of hit, and continues a download whose slices are lost', async () => {
    const text = Buffer.from('words '.repeat(30_000));
    let [version, film] = [1, bodyOf('/film', 1, 24_000_000)];
    const origin = createServer(({ url, headers }, response) => {
      const body = url === '/film.bin' ? film : text;
      const [etag, type] = [`"${version}"`, body === text ? 'text/css' : 'video/mp4'];
      const fields = {
        etag,
        'content-type': type,
        'cache-control': 'max-age=3600',
        'accept-ranges': 'bytes',
      };
      const [, from, to] =
        ((headers['if-range'] ?? etag) === etag && /(\d+)-(\d*)/.exec(headers.range ?? '')) || [];
      const part = body.subarray(Number(from ?? 0), to ? Number(to) + 1 : undefined);
      if (from)
        response.setHeader('content-range', `bytes ${from}-${Number(from) + part.length - 1}/${body.length}`);
      response.writeHead(from ? 206 : 200, { ...fields, 'content-length': part.length }).end(part);
    });
    await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
    const dataDir = join(directory, 'kinds');
    const address = `http://127.0.0.1:${(origin.address() as AddressInfo).port}`;
    const daemon = await startDaemon(dataDir, [
      '--origin',
      address,
      '--http-threads',
      '2',
      '--preset',
      'static',
    ]);
    onTestFinished(() => daemon.stop('SIGKILL').then(() => void origin.close()));
    const url = daemon.ready.http ?? '';
    const states = async () => (await daemon.rpc<Result<'status'>>('status')).httpThreads;
    const [first, second] = (await connectToEachThread(url, states)) as [Client, Client];
    const store = (path: string) =>
      expect.poll(async () => (await get(first, path)).headers['cache-status']).toMatch(/; hit/);
    const relayed = async () => (await states())[1]?.relayed ?? 0;
    for (const path of ['/film.bin', '/a.css']) await store(path);
    // This breaks all seals.
    await daemon.rpc('purge', { prefix: `${url}/other/` });
    await get(second, '/site');
    const before = await relayed();
    const bodyAt = async (path: string, headers = {}) => (await get(second, path, headers)).body;
    expect(gunzipSync(await bodyAt('/a.css', { 'accept-encoding': 'gzip' })).equals(text)).toBe(true);
    expect(String(await bodyAt('/a.css', { range: 'bytes=6-10' }))).toBe('words');
    expect((await bodyAt('/film.bin', { range: 'bytes=9-2999999' })).equals(film.subarray(9, 3e6))).toBe(
      true,
    );
    expect((await get(second, '/film.bin', { 'if-none-match': '"1"' })).statusCode).toBe(304);
    const head = await second.request({ method: 'HEAD', path: '/film.bin', reset: false });
    expect(head.headers['content-length']).toBe(String(film.length));
    const paused = await second.request({ method: 'GET', path: '/film.bin', headers: { range: 'bytes=5-' } });
    expect(await relayed()).toBe(before);

    rmSync(join(dataDir, 'blobs'), { recursive: true });
    expect(Buffer.from(await paused.body.arrayBuffer()).equals(film.subarray(5))).toBe(true);
    expect(await relayed()).toBe(before + 1);

    await bodyAt('/film.bin');
    await store('/film.bin');
    // A new request with a cookie would now be passed on.
    const purged = await second.request({ method: 'GET', path: '/film.bin', headers: { cookie: 'a=1' } });
    await daemon.rpc('purge', { url: `${url}/film.bin` });
    expect(Buffer.from(await purged.body.arrayBuffer()).equals(film)).toBe(true);

    await store('/film.bin');
    const old = await second.request({ method: 'GET', path: '/film.bin' });
    const begun = film;
    [version, film] = [2, Buffer.alloc(film.length)];
    await daemon.rpc('purge', { url: `${url}/film.bin` });
    expect(Buffer.from(await old.body.arrayBuffer()).equals(begun)).toBe(true);
    expect((await bodyAt('/film.bin')).equals(film)).toBe(true);
  });
});
