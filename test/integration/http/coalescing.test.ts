import { createHash, randomBytes } from 'node:crypto';
import { open } from 'node:fs/promises';
import { connect } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { key16Of, type PopId, type ResourceKey } from '../../../protocol/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/ports/blobs.ts';
import { arrived, type FetchedResponse, type FetchTicket, type Replica } from '../../../protocol/replica.ts';
import { chunkOf, manifestOf } from '../../contract/storage/blobs/contract.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../edge-under-test.ts';
import type { MemoryIndex } from '../../memory-index.ts';
import { writeChunk } from '../../write-chunk.ts';
import { type Handler, type OriginUnderTest, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
const begin = async (handler: Handler, setting: Partial<EdgeSetting> = {}) => {
  origin = await startOrigin(handler);
  under = await startEdge({ origin: origin.url, ...setting });
};
afterEach(async () => {
  await under.close();
  await origin.close();
});
const get = async (path: string, headers: Record<string, string> = {}) => {
  const response = await request(under.url + path, { headers });
  return {
    status: response.statusCode,
    headers: response.headers,
    bytes: Buffer.from(await response.body.bytes()),
  };
};
const keyOf = (path: string) => key16Of(`127.0.0.1:${under.port}${path}` as ResourceKey, under.site.secret);
const held = (path: string): readonly Replica[] => under.index.get(keyOf(path));
const digest = (bytes: Uint8Array) => createHash('sha256').update(bytes).digest('hex');

/** Sends a request and reads nothing until `rest` is called. */
function slowClient(path: string) {
  const socket = connect(under.port, '127.0.0.1');
  socket.pause();
  socket.write(`GET ${path} HTTP/1.1\r\nhost: 127.0.0.1:${under.port}\r\nconnection: close\r\n\r\n`);
  return {
    socket,
    async rest(): Promise<Buffer> {
      const parts: Buffer[] = [];
      for await (const part of socket) parts.push(part as Buffer);
      const all = Buffer.concat(parts);
      return all.subarray(all.indexOf('\r\n\r\n') + 4);
    },
  };
}

describe('Request collapsing', () => {
  it('sends one origin request for concurrent misses', async () => {
    const body = randomBytes(3_000_000);
    await begin(async (_message, response) => {
      await pause(50);
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length });
      for (let at = 0; at < body.length; at += 100_000) {
        response.write(body.subarray(at, at + 100_000));
        await pause(2);
      }
      response.end();
    });
    const early = Array.from({ length: 30 }, () => get('/a'));
    await pause(80);
    const late = Array.from({ length: 10 }, () => get('/a'));
    const ranged = get('/a', { range: 'bytes=2000000-2000009' });
    for (const answer of await Promise.all([...early, ...late])) {
      expect(answer.status).toBe(200);
      expect(digest(answer.bytes)).toBe(digest(body));
    }
    expect((await ranged).bytes.equals(body.subarray(2_000_000, 2_000_010))).toBe(true);
    expect(origin.seen).toHaveLength(1);
    await expect.poll(() => held('/a').length).toBe(1);
    expect(held('/a')[0]?.content).toBe(manifestOf(body).hash);
  });

  it('does not delay other clients for a slow reader', async () => {
    const body = randomBytes(12_000_000);
    await begin((_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length });
      response.end(body);
    });
    const slow = slowClient('/a');
    await pause(50);
    // The slow client reads only afterwards, so waiting for it would deadlock.
    const quick = await get('/a');
    expect(digest(quick.bytes)).toBe(digest(body));
    expect(origin.seen).toHaveLength(1);
    expect(digest(await slow.rest())).toBe(digest(body));
  });

  it('serves collapsed requests after the leader disconnects', async () => {
    const body = randomBytes(500_000);
    await begin(async (_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length });
      response.write(body.subarray(0, 1000));
      await pause(150);
      response.end(body.subarray(1000));
    });
    const first = slowClient('/a');
    await pause(60);
    const second = get('/a');
    first.socket.destroy();
    expect(digest((await second).bytes)).toBe(digest(body));
    await expect.poll(() => held('/a').length).toBe(1);
    expect(origin.seen).toHaveLength(1);
  });

  it('gives each concurrent request its own variant', async () => {
    await begin(async (message, response) => {
      await pause(50);
      const language = String(message.headers['accept-language']);
      response.writeHead(200, { 'cache-control': 'max-age=60', vary: 'accept-language' });
      response.end(language);
    });
    const languages = ['de', 'en', 'fr', 'de', 'en', 'fr'];
    const answers = await Promise.all(
      languages.map((language) => get('/a', { 'accept-language': language })),
    );
    expect(answers.map(({ bytes }) => bytes.toString())).toEqual(languages);
    expect(origin.seen.length).toBeLessThanOrEqual(4);
  });

  it('does not queue requests for an uncacheable resource', async () => {
    const all = Promise.withResolvers<void>();
    await begin(async (_message, response) => {
      // The origin responds only after all requests have arrived, so a queue would deadlock.
      if (origin.seen.length === 21) all.resolve();
      if (origin.seen.length > 1) await all.promise;
      response.writeHead(200, { 'cache-control': 'no-store' }).end(String(origin.seen.length));
    });
    await get('/a');
    await Promise.all(Array.from({ length: 20 }, () => get('/a')));
    expect(origin.seen).toHaveLength(21);
  });

  it('keeps collapsing after a request with no-store or Authorization', async () => {
    await begin(async (_message, response) => {
      await pause(100);
      response.writeHead(200, { 'cache-control': 'max-age=60' }).end('x');
    });
    await get('/a', { 'cache-control': 'no-store' });
    await get('/a', { authorization: 'Basic x' });
    expect(held('/a')).toEqual([]);
    await Promise.all(Array.from({ length: 10 }, () => get('/a')));
    expect(origin.seen).toHaveLength(3);
  });

  it('revalidates a stale response once for concurrent requests', async () => {
    await begin(
      (_message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=1', etag: '"a"', 'content-length': 1 })
          .end('x'),
    );
    await get('/a');
    await expect.poll(() => held('/a').length).toBe(1);
    under.demand.push(5000);
    origin.handler = async (_message, response) => {
      await pause(50);
      response.writeHead(304, { 'cache-control': 'max-age=60' }).end();
    };
    const answers = await Promise.all(Array.from({ length: 20 }, () => get('/a')));
    expect(answers.every(({ status, bytes }) => status === 200 && bytes.toString() === 'x')).toBe(true);
    expect(origin.seen).toHaveLength(2);
  });
});

describe('Client timeout', () => {
  it('disconnects a client that reads too slowly', async () => {
    const body = randomBytes(20_000_000);
    await begin(
      (_message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=600', 'content-length': body.length })
          .end(body),
      { options: { clientTimeoutMs: 2_000 } },
    );
    for (let n = 0; n < 3; n++) expect((await get('/a')).bytes.length).toBe(body.length);
    const drip = slowClient('/a');
    let taken = 0;
    drip.socket.on('data', (part: Buffer) => {
      taken += part.length;
      drip.socket.pause();
    });
    drip.socket.on('error', () => undefined);
    const reading = setInterval(() => drip.socket.resume(), 100);
    await new Promise((resolve) => drip.socket.once('close', resolve));
    clearInterval(reading);
    expect(taken).toBeLessThan(body.length);
    expect((await get('/a')).bytes.length).toBe(body.length);
  });
});

describe('Range requests during a fill', () => {
  it('fetches a range far ahead separately while the fill continues', async () => {
    const body = randomBytes(8_000_000);
    const served = Promise.withResolvers<void>();
    await begin(async (message, response) => {
      const asked = /bytes=(\d+)-(\d+)/.exec(message.headers.range ?? '');
      if (asked) {
        const part = body.subarray(Number(asked[1]), Number(asked[2]) + 1);
        const range = `bytes ${asked[1]}-${asked[2]}/${body.length}`;
        response.writeHead(206, { 'content-range': range, 'content-length': part.length }).end(part);
        return;
      }
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': body.length });
      response.write(body.subarray(0, 1000));
      await served.promise;
      response.end(body.subarray(1000));
    });
    // The first range of a resource starts no fill.
    await get('/a', { range: 'bytes=0-0' });
    origin.seen.length = 0;
    // The origin continues the complete body only after the range is served.
    const tail = await get('/a', { range: 'bytes=7999000-7999999' });
    served.resolve();
    expect([tail.status, tail.bytes.equals(body.subarray(7_999_000, 8_000_000))]).toEqual([206, true]);
    await expect.poll(() => held('/a').length).toBe(1);
    const again = await get('/a', { range: 'bytes=7999000-7999999' });
    expect([again.status, again.bytes.equals(body.subarray(7_999_000, 8_000_000))]).toEqual([206, true]);
    expect(origin.seen).toHaveLength(2);
  });
});

describe('Fills', () => {
  it.each([
    ['with Content-Length', { 'content-length': '1000' }],
    ['with chunked encoding', {}],
  ] as [string, Record<string, string>][])(
    'aborts the response and stores nothing if a body %s is truncated',
    async (_how, headers) => {
      await begin(async (_message, response) => {
        response.writeHead(200, { 'cache-control': 'max-age=60', ...headers });
        response.write('half');
        await pause(30);
        response.destroy();
      });
      await expect(get('/a')).rejects.toThrow();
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
    await pause(50);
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
    await pause(50);
    expect(held('/a')).toEqual([]);
  });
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
    await pause(30);
    const quick = get('/a');
    await pause(100);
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

async function storeArrived(index: MemoryIndex, ticket: FetchTicket, response: FetchedResponse) {
  const stored = await index.store(ticket, response);
  return stored && arrived(stored);
}

describe('Peer fill', () => {
  it('streams a blob to the client while it arrives from a peer', async () => {
    const bytes = randomBytes(3 * CHUNK_BYTES);
    const manifest = manifestOf(bytes);
    const stored = Promise.withResolvers<Replica | undefined>();
    let write: ((index: number) => Promise<void>) | undefined;
    await begin(() => undefined, {
      fill: ({ blobs }) => ({
        fill: async ({ key, key16, site }) => {
          const assembler = await blobs.resume(manifest);
          write = async (index) => {
            const chunk = assembler.request(index);
            await writeChunk(under.directory, new Uint8Array(), chunk, chunkOf(bytes, index));
            assembler.written(index);
            if (assembler.missing().length === 0) await assembler.finish();
          };
          const headers = [['cache-control', 'max-age=60']] as const;
          const replica: Replica = {
            ...{ key, key16, site: site.id, variant: '', status: 200, headers, tags: [], source: 'client' },
            ...{ content: manifest.hash, size: bytes.length, group: 0, rules: 0, fence: new Map() },
            ...{ requestedAt: Date.now(), receivedAt: Date.now() },
            version: { time: 1, counter: 0, pop: 'peer' as PopId },
          };
          return { replica, stored: stored.promise };
        },
      }),
    });
    const read: Buffer[] = [];
    const length = () => Buffer.concat(read).length;
    const reading = (async () => {
      const { body } = await request(`${under.url}/large`);
      for await (const piece of body) read.push(piece);
    })();
    await expect.poll(() => write).toBeDefined();
    await write?.(0);
    await expect.poll(length).toBe(CHUNK_BYTES);
    await write?.(1);
    await expect.poll(length).toBe(2 * CHUNK_BYTES);
    await write?.(2);
    await reading;
    expect(Buffer.concat(read).equals(bytes)).toBe(true);
    stored.resolve(undefined);
    expect(origin.seen).toEqual([]);
  });

  it('tries peers before the origin', async () => {
    await begin(
      (_message, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('origin'),
      {
        fill: ({ index, blobs }) => ({
          async fill(ticket) {
            if (!ticket.key.endsWith('/peer')) return undefined;
            await pause(30);
            const content = await blobs.put(Buffer.from('from a peer'));
            const held = index.begin(ticket.key, ticket.key16, ticket.site.id);
            return storeArrived(index, held, {
              variant: '',
              status: 200,
              headers: [['cache-control', 'max-age=60']],
              content,
              size: 11,
              requestedAt: Date.now(),
              receivedAt: Date.now(),
              tags: [],
              source: 'client',
            });
          },
        }),
      },
    );
    const answers = await Promise.all([get('/peer'), get('/peer'), get('/other')]);
    expect(answers.map(({ bytes }) => bytes.toString())).toEqual(['from a peer', 'from a peer', 'origin']);
    expect(origin.seen.map(({ url }) => url)).toEqual(['/other']);
    expect(under.observations.filter(({ hit }) => hit === 'peer')).toHaveLength(2);
  });

  it('revalidates a stale replica from a peer instead of refetching it', async () => {
    await begin(
      (message, response) =>
        void response
          .writeHead(message.headers['if-none-match'] === '"p"' ? 304 : 500, {
            'cache-control': 'max-age=60',
          })
          .end(),
      {
        fill: ({ index, blobs }) => ({
          async fill(ticket) {
            const headers = [['cache-control', 'max-age=1'] as const, ['etag', '"p"'] as const];
            const then = Date.now() - 50_000;
            return storeArrived(index, index.begin(ticket.key, ticket.key16, ticket.site.id), {
              ...{ variant: '', status: 200, headers, size: 4, tags: [], source: 'client' },
              ...{ requestedAt: then, receivedAt: then },
              content: await blobs.put(Buffer.from('peer')),
            });
          },
        }),
      },
    );
    const answer = await get('/a');
    expect([answer.status, answer.bytes.toString()]).toEqual([200, 'peer']);
    expect(origin.seen.map(({ headers }) => headers['if-none-match'])).toEqual(['"p"']);
    expect((await get('/a')).headers['cache-status']).toContain('hit');
    expect(origin.seen).toHaveLength(1);
  });

  it('falls back to the origin when a peer fails', async () => {
    await begin(
      (_message, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('origin'),
      {
        fill: () => ({ fill: () => Promise.reject(new Error('no peer')) }),
      },
    );
    expect((await get('/a')).bytes.toString()).toBe('origin');
  });
});

describe('Peer fill with Vary', () => {
  it('falls back to the origin after a peer provides another variant', async () => {
    let asked = 0;
    await begin(
      (message, response) =>
        void response
          .writeHead(200, { 'cache-control': 'max-age=60', vary: 'accept-language' })
          .end(String(message.headers['accept-language'])),
      {
        fill: ({ index, blobs }) => ({
          async fill(ticket) {
            asked++;
            const headers = [['cache-control', 'max-age=60'] as const, ['vary', 'accept-language'] as const];
            const times = { requestedAt: Date.now(), receivedAt: Date.now() };
            return storeArrived(index, index.begin(ticket.key, ticket.key16, ticket.site.id), {
              ...{
                variant: 'accept-language\n=fr\n',
                status: 200,
                headers,
                size: 2,
                tags: [],
                source: 'client',
              },
              ...times,
              content: await blobs.put(Buffer.from('fr')),
            });
          },
        }),
      },
    );
    expect((await get('/a', { 'accept-language': 'de' })).bytes.toString()).toBe('de');
    expect((await get('/a', { 'accept-language': 'fr' })).bytes.toString()).toBe('fr');
    expect([asked, origin.seen.length]).toEqual([1, 1]);
  });
});

describe('Edge.fetchIntoStore', () => {
  it('aborts when the body does not fit into the store', async () => {
    await begin(
      (_message, response) =>
        void response.writeHead(200, { 'cache-control': 'max-age=60' }).end(randomBytes(5_000_000)),
      { blobs: { budgetBytes: 500_000 } },
    );
    const key = `127.0.0.1:${under.port}/a` as ResourceKey;
    const ticket = under.index.begin(key, keyOf('/a'), under.site.id);
    expect(await under.edge.fetchIntoStore(ticket, under.site, key, 'plan')).toBeUndefined();
    expect(under.blobs.usage().diskBytes).toBe(0);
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
    const key = `127.0.0.1:${under.port}/a` as ResourceKey;
    const ticket = under.index.begin(key, keyOf('/a'), under.site.id);
    const replica = await under.edge.fetchIntoStore(ticket, under.site, key, 'plan');
    expect(under.index.validity(replica!)).toBe('valid');
    expect(replica).toMatchObject({ source: 'client', size: 4 });
    expect(origin.seen.map(({ headers }) => headers['if-none-match'])).toEqual([undefined, '"v1"']);
  });

  it('fetches the compressed variant that browsers request', async () => {
    await begin((message, response) => {
      const coded = String(message.headers['accept-encoding']);
      response.writeHead(200, { 'cache-control': 'max-age=60', vary: 'Accept-Encoding' }).end(coded);
    });
    const key = `127.0.0.1:${under.port}/a` as ResourceKey;
    const ticket = under.index.begin(key, keyOf('/a'), under.site.id);
    await under.edge.fetchIntoStore(ticket, under.site, key, 'plan');
    const browser = await get('/a', { 'accept-encoding': 'gzip, deflate, br, zstd' });
    expect(browser.bytes.toString()).toBe('br, gzip');
    expect(origin.seen).toHaveLength(1);
    expect((await get('/a')).bytes.toString()).toBe('undefined');
  });

  it('stops pacing a copy when a client requests the resource', async () => {
    await begin((_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': 4 }).end('body');
    });
    const key = `127.0.0.1:${under.port}/a` as ResourceKey;
    const ticket = under.index.begin(key, keyOf('/a'), under.site.id);
    const paced = Promise.withResolvers<void>();
    const copying = under.edge.fetchIntoStore(ticket, under.site, key, 'plan', () => {
      paced.resolve();
      return new Promise(() => undefined);
    });
    await paced.promise;
    expect((await get('/a')).bytes.toString()).toBe('body');
    expect(await copying).toMatchObject({ source: 'plan', size: 4 });
    expect(origin.seen).toHaveLength(1);
  });

  it('joins the peer fill of a client instead of starting a copy', async () => {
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
    const key = `127.0.0.1:${under.port}/a` as ResourceKey;
    const ticket = under.index.begin(key, keyOf('/a'), under.site.id);
    const copying = under.edge.fetchIntoStore(ticket, under.site, key, 'plan', async () => undefined);
    arrived.resolve();
    expect(await copying).toMatchObject({ source: 'client' });
    await client;
    expect([sources, origin.seen.length]).toEqual([['client'], 1]);
  });

  it('shares its fetch with clients and reports only the first hit as mirrored', async () => {
    const joined = Promise.withResolvers<void>();
    await begin(async (_message, response) => {
      await joined.promise;
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': 4 }).end('body');
    });
    const key = `127.0.0.1:${under.port}/a` as ResourceKey;
    const ticket = () => under.index.begin(key, keyOf('/a'), under.site.id);
    const fetching = under.edge.fetchIntoStore(ticket(), under.site, key, 'plan');
    await expect.poll(() => origin.seen.length).toBe(1);
    const client = get('/a');
    // Joining a fill is not observable, so allow ample time for it.
    await pause(300);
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
    const other = `127.0.0.1:${under.port}/b` as ResourceKey;
    const none = under.index.begin(other, keyOf('/b'), under.site.id);
    expect(await under.edge.fetchIntoStore(none, under.site, other, 'speculative')).toBeUndefined();
    origin.handler = (_message, response) => void response.destroy();
    await expect(under.edge.fetchIntoStore(none, under.site, other, 'plan')).rejects.toMatchObject({
      code: 'ORIGIN_UNREACHABLE',
    });
  });
});
