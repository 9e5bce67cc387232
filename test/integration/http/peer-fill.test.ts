import { randomBytes } from 'node:crypto';
import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import type { PopId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import {
  arrived,
  CLEARED_FIELD,
  type FetchedResponse,
  type FetchTicket,
  type Replica,
  SHARING_RULES,
} from '../../../protocol/core/replica.ts';
import { chunkOf, manifestOf } from '../../contract/storage/blobs/contract.ts';
import type { MemoryIndex } from '../../support/memory-index.ts';
import { elapse } from '../../support/real-time.ts';
import { writeChunk } from '../../support/write-chunk.ts';
import { begin, end, get, origin, under } from './fill-fixture.ts';

afterEach(end);

async function storeArrived(index: MemoryIndex, ticket: FetchTicket, response: FetchedResponse) {
  const stored = await index.store(ticket, response);
  return stored && arrived(stored);
}

/** Each of `pulls` writes a chunk of the blob that a peer has offered. */
async function beginWithArrivingBlob() {
  const bytes = randomBytes(3 * CHUNK_BYTES);
  const manifest = manifestOf(bytes);
  const stored = Promise.withResolvers<Replica | undefined>();
  const pulls: ((index: number) => Promise<void>)[] = [];
  await begin(() => undefined, {
    fill: ({ blobs }) => ({
      fill: async ({ key, key16, site }) => {
        const assembler = await blobs.resume(manifest);
        pulls.push(async (index) => {
          const chunk = assembler.request(index);
          await writeChunk(under.directory, new Uint8Array(), chunk, chunkOf(bytes, index));
          assembler.written(index);
          if (assembler.missing().length === 0) await assembler.finish();
        });
        const headers = [['cache-control', 'max-age=60']] as const;
        const replica: Replica = {
          key,
          key16,
          site: site.id,
          variant: '',
          status: 200,
          headers,
          tags: [],
          source: 'client',
          content: manifest.hash,
          size: bytes.length,
          group: 0,
          rules: SHARING_RULES,
          fence: new Map(),
          requestedAt: Date.now(),
          receivedAt: Date.now(),
          version: { time: 1, counter: 0, pop: 'peer' as PopId },
        };
        return { replica, stored: stored.promise };
      },
    }),
  });
  return { bytes, stored, pulls };
}

describe('Peer fill', () => {
  it('streams a blob to the client while it arrives from a peer', async () => {
    const { bytes, stored, pulls } = await beginWithArrivingBlob();
    const read: Buffer[] = [];
    const length = () => Buffer.concat(read).length;
    const reading = (async () => {
      const { body } = await request(`${under.url}/large`);
      for await (const piece of body) read.push(piece);
    })();
    await expect.poll(() => pulls).toHaveLength(1);
    const [write] = pulls;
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

  it('lets a later range join a pull whose first client has left', async () => {
    const { bytes, stored, pulls } = await beginWithArrivingBlob();
    const leaving = request(`${under.url}/large`);
    await expect.poll(() => pulls).toHaveLength(1);
    await pulls[0]?.(0);
    (await leaving).body.on('error', () => undefined).destroy();
    await expect.poll(() => under.observations).toHaveLength(1);
    const { body } = await request(`${under.url}/large`, { headers: { range: 'bytes=5-9' } });
    expect(Buffer.from(await body.arrayBuffer())).toEqual(bytes.subarray(5, 10));
    expect(pulls).toHaveLength(1);
    for (const index of [1, 2]) await pulls[0]?.(index);
    stored.resolve(undefined);
  });

  it('tries peers before the origin', async () => {
    await begin(
      (_message, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('origin'),
      {
        fill: ({ index, blobs }) => ({
          async fill(ticket) {
            if (!ticket.key.endsWith('/peer')) return undefined;
            await elapse(30, 'slowness');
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
              variant: '',
              status: 200,
              headers,
              size: 4,
              tags: [],
              source: 'client',
              requestedAt: then,
              receivedAt: then,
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
  it('stores the response of the origin while another variant is still arriving from a peer', async () => {
    const arriving = Promise.withResolvers<undefined>();
    await begin(
      (_message, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end(),
      {
        fill: ({ index, blobs }) => ({
          async fill({ key, key16, site }) {
            const replica = await index.store(index.begin(key, key16, site.id), {
              variant: '',
              status: 200,
              headers: [
                ['cache-control', 'max-age=60'],
                [CLEARED_FIELD, 'of another key'],
              ],
              size: 3,
              tags: [],
              source: 'client',
              requestedAt: Date.now(),
              receivedAt: Date.now(),
              content: await blobs.put(Buffer.from('ann')),
            });
            return replica && { replica, stored: arriving.promise };
          },
        }),
      },
    );
    const { headers } = await request(`${under.url}/a`, { headers: { 'x-api-key': 'bob' } });
    arriving.resolve(undefined);
    expect(headers['cache-status']).toContain('fwd-status=200; stored');
  });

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
              variant: 'accept-language\n=fr\n',
              status: 200,
              headers,
              size: 2,
              tags: [],
              source: 'client',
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
