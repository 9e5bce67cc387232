import { randomBytes } from 'node:crypto';
import { open } from 'node:fs/promises';
import { request } from 'undici';
import { afterEach, describe, expect, it, vi } from 'vitest';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { begin, digest, end, get, held, keyOf, origin, slowClient, under } from './fill-fixture.ts';

afterEach(end);

describe('Fills', () => {
  it.each([
    ['with Content-Length', { 'content-length': '1000' }],
    ['with chunked encoding', {}],
  ] as [string, Record<string, string>][])(
    'aborts the response and stores nothing if a body %s is truncated',
    async (_how, headers) => {
      const begun = Promise.withResolvers<void>();
      await begin(async (_message, response) => {
        response.writeHead(200, { 'cache-control': 'max-age=60', ...headers });
        response.write('half');
        await begun.promise;
        response.destroy();
      });
      const { body } = await request(`${under.url}/a`);
      begun.resolve();
      await expect(body.text()).rejects.toThrow();
      await expect.poll(() => under.blobs.usage()).toMatchObject({ contents: 0, diskBytes: 0 });
      expect(held('/a')).toEqual([]);
      origin.handler = (_message, response) =>
        void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('whole');
      expect((await get('/a')).bytes.toString()).toBe('whole');
    },
  );

  it('does not store a response that was requested before a purge', async () => {
    const purged = Promise.withResolvers<void>();
    await begin(async (_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60' }).write('o');
      await purged.promise;
      response.end('ld');
    });
    const answer = await fetch(`${under.url}/a`);
    under.index.purge(keyOf('/a'));
    purged.resolve();
    expect(await answer.text()).toBe('old');
    await under.edge.fills.written();
    expect(held('/a')).toEqual([]);
  });

  it('does not store a response that was requested before an unsafe request', async () => {
    const done = Promise.withResolvers<void>();
    await begin(async (message, response) => {
      if (message.method === 'GET') await done.promise;
      response.writeHead(200, { 'cache-control': 'max-age=60' }).end('old');
    });
    const answer = get('/a');
    await expect.poll(() => origin.seen.length).toBe(1);
    await (await request(`${under.url}/a`, { method: 'POST', body: 'x' })).body.dump();
    done.resolve();
    expect((await answer).bytes.toString()).toBe('old');
    await under.edge.fills.written();
    expect(held('/a')).toEqual([]);
  });

  it.each([200_000, 20_000_000])(
    'never offers %i bytes that a write has outdated on their way to the disk',
    async (size) => {
      await begin((message, response) => {
        const body = Buffer.alloc(message.method === 'GET' ? size : 0);
        response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length }).end(body);
      });
      const create = under.blobs.create.bind(under.blobs);
      const written = Promise.withResolvers<void>();
      vi.spyOn(under.blobs, 'create').mockImplementationOnce((...args) => {
        const writer = create(...args);
        const finish = writer.finish.bind(writer);
        writer.finish = async () => {
          await (await request(`${under.url}/a`, { method: 'PUT' })).body.dump();
          return finish().finally(written.resolve);
        };
        return writer;
      });
      const stores = vi.spyOn(under.index, 'store');
      expect((await get('/a')).bytes).toHaveLength(size);
      await written.promise;
      await under.edge.fills.written();
      expect(stores).not.toHaveBeenCalled();
      expect(under.index.released).toHaveLength(1);
    },
  );
});

describe('Edge.close', () => {
  it('waits until served responses are stored', async () => {
    const body = randomBytes(200_000);
    await begin(
      (_message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length })
          .end(body),
    );
    const paths = Array.from({ length: 20 }, (_, n) => `/${n}`);
    await Promise.all(paths.map((path) => get(path)));
    await under.edge.close();
    expect(paths.filter((path) => held(path).length === 0)).toEqual([]);
  });
});

describe('Storage failures', () => {
  it('serves complete bodies to fast and slow clients when the store is full', async () => {
    const body = randomBytes(6_000_000);
    await begin(
      (_message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length })
          .end(body),
      { blobs: { budgetBytes: 1_000_000 } },
    );
    const slow = slowClient('/a');
    await expect.poll(() => origin.seen).toHaveLength(1);
    const joins = vi.spyOn(under.edge.fills, 'join');
    const quick = get('/a');
    await expect.poll(() => joins).toHaveBeenCalled();
    expect(digest(await slow.rest())).toBe(digest(body));
    expect(digest((await quick).bytes)).toBe(digest(body));
    expect(held('/a')).toEqual([]);
    expect([...under.metrics.counts.keys()].some((name) => name.includes('STORE_FULL'))).toBe(true);
  });

  it('refetches a corrupted blob instead of serving it', async () => {
    const body = randomBytes(300_000);
    await begin(
      (_message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length })
          .end(body),
      { blobs: { memoryBytes: 0 } },
    );
    await get('/a');
    await expect.poll(() => held('/a').length).toBe(1);
    const { content, size } = held('/a')[0]!;
    const path = `${under.directory}/${content.slice(0, 2)}/${content}.${size.toString(36)}`;
    const file = await open(path, 'r+');
    await file.write(Buffer.from('damaged'), 0, 7, 1000);
    await file.close();
    const again = await get('/a');
    expect(digest(again.bytes)).toBe(digest(body));
    expect(origin.seen).toHaveLength(2);
  });
});

describe('Proactive replication', () => {
  const copy = (path: string, pace: () => Promise<void> = async () => undefined) =>
    under.edge.replication.copy(
      under.site,
      { key: `127.0.0.1:${under.port}${path}` as ResourceKey, key16: keyOf(path) },
      { source: 'plan', pace },
    );

  it('aborts when the body does not fit into the store', async () => {
    await begin(
      (_message, response) =>
        void response.writeHead(200, { 'cache-control': 'max-age=60' }).end(randomBytes(5_000_000)),
      { blobs: { budgetBytes: 500_000 } },
    );
    expect(await copy('/a')).toBeUndefined();
    expect(under.blobs.usage().diskBytes).toBe(0);
  });

  it('asks nothing for a response that a client has fetched in the meantime', async () => {
    await begin(
      (_message, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('body'),
    );
    await get('/a');
    await expect.poll(() => held('/a').length).toBe(1);
    await get('/a');
    expect(await copy('/a')).toMatchObject({ source: 'client', size: 4 });
    expect(origin.seen).toHaveLength(1);
  });

  it('revalidates a soft-purged response instead of refetching it', async () => {
    await begin((message, response) => {
      const known = message.headers['if-none-match'] === '"v1"';
      response.writeHead(known ? 304 : 200, { 'cache-control': 'max-age=60', etag: '"v1"' });
      response.end(known ? undefined : 'body');
    });
    await get('/a');
    await expect.poll(() => held('/a').length).toBe(1);
    // After this hit, the fill has finished.
    await get('/a');
    under.index.purge(keyOf('/a'), true);
    const replica = await copy('/a');
    expect(under.index.validity(replica!)).toBe('valid');
    expect(replica).toMatchObject({ source: 'client', size: 4 });
    expect(origin.seen.map(({ headers }) => headers['if-none-match'])).toEqual([undefined, '"v1"']);
  });

  it('fetches the compressed variant that browsers request', async () => {
    await begin((message, response) => {
      const coded = String(message.headers['accept-encoding']);
      response.writeHead(200, { 'cache-control': 'max-age=60', vary: 'Accept-Encoding' }).end(coded);
    });
    await copy('/a');
    const browser = await get('/a', { 'accept-encoding': 'gzip, deflate, br, zstd' });
    expect(browser.bytes.toString()).toBe('br, gzip');
    expect(origin.seen).toHaveLength(1);
  });

  it('stops pacing a replication when a client requests the resource', async () => {
    await begin((_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': 4 }).end('body');
    });
    const paced = Promise.withResolvers<void>();
    const replication = copy('/a', () => {
      paced.resolve();
      return new Promise(() => undefined);
    });
    await paced.promise;
    expect((await get('/a')).bytes.toString()).toBe('body');
    expect(await replication).toMatchObject({ source: 'plan', size: 4 });
    expect(origin.seen).toHaveLength(1);
  });

  it('joins the peer fill of a client instead of starting a replication', async () => {
    const arrived = Promise.withResolvers<void>();
    const sources: string[] = [];
    await begin(
      (_message, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('x'),
      {
        fill: () => ({
          fill: async (_resource, { source }) => {
            sources.push(source);
            await arrived.promise;
            return undefined;
          },
        }),
      },
    );
    const client = get('/a');
    await expect.poll(() => sources).toEqual(['client']);
    const replication = copy('/a', async () => undefined);
    arrived.resolve();
    expect(await replication).toMatchObject({ source: 'client' });
    await client;
    expect([sources, origin.seen.length]).toEqual([['client'], 1]);
  });

  it('shares its fetch with clients and reports only the first hit as `mirrored`', async () => {
    const joined = Promise.withResolvers<void>();
    await begin(async (_message, response) => {
      await joined.promise;
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': 4 }).end('body');
    });
    const fetching = copy('/a');
    await expect.poll(() => origin.seen.length).toBe(1);
    const joins = vi.spyOn(under.edge.fills, 'join');
    const client = get('/a');
    await expect.poll(() => joins).toHaveBeenCalled();
    joined.resolve();
    const replica = await fetching;
    expect(replica).toMatchObject({ source: 'plan', size: 4, variant: '' });
    expect((await client).bytes.toString()).toBe('body');
    expect(origin.seen).toHaveLength(1);
    await get('/a');
    await get('/a');
    expect(under.observations.map(({ mirrored }) => mirrored)).toEqual([false, true, false]);
    origin.handler = (_message, response) =>
      void response.writeHead(200, { 'cache-control': 'no-store' }).end('x');
    expect(await copy('/b')).toBeUndefined();
    origin.handler = (_message, response) => void response.destroy();
    await expect(copy('/c')).rejects.toMatchObject({
      code: 'ORIGIN_UNREACHABLE',
    });
  });
});
