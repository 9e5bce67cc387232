import { hash, randomBytes } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { request } from 'undici';
import { describe, expect, it, onTestFinished } from 'vitest';
import { sliceOf } from '../../../../protocol/core/slices.ts';
import { FileOrigin, MIB } from '../../../support/file-origin.ts';
import { edgeFor } from './rig.ts';

const LAYER = randomBytes(24 * MIB + 99);
const HEX = hash('sha256', LAYER);
const [PATH, OTHER] = ['app', 'other'].map((name) => `/v2/${name}/blobs/sha256:${HEX}`) as [string, string];
const damagedAt = (offset: number) => Buffer.from(LAYER).fill(0, offset, offset + 100);

async function start(toml = '', threads = 0) {
  const origin = new FileOrigin();
  onTestFinished(() => origin.close());
  origin.isStreaming = true;
  origin.put(PATH, LAYER);
  const edge = await edgeFor(`origin = "${await origin.listen()}"\n${toml}`, {}, { threads });
  const open = (path: string, range?: string) =>
    request(edge.url + path, { headers: range ? { range } : {} });
  const slices = () => [...edge.index.replicas.values()].flat().filter(({ key }) => sliceOf(key));
  /** Returns whether the response is the layer, or `cut`. */
  const read = (path = PATH, range?: string) =>
    open(path, range)
      .then(({ body }) => buffer(body))
      .then(
        (body) => body.equals(LAYER),
        () => 'cut',
      );
  async function store(path = PATH) {
    expect(await read(path)).toBe(true);
    await expect.poll(slices).toHaveLength(25);
    origin.sent.length = 0;
  }
  return { origin, edge, open, slices, read, store };
}

describe('A large file that its URL names by hash', () => {
  it('is complete although the origin breaks off', async () => {
    const { origin, read } = await start();
    origin.breaksAt = 10.5 * MIB;
    expect(await Promise.all([read(), read(), read()])).toEqual([true, true, true]);
    expect(origin.sentBytes).toBeLessThan(LAYER.length + 2 * MIB);
  });

  it('keeps what a client has fetched before it gave up', async () => {
    const { origin, open, read, slices } = await start();
    origin.stallsAt = 10 * MIB;
    const { body } = await open(PATH);
    await expect.poll(() => slices().length).toBeGreaterThan(0);
    let bytes = 0;
    for await (const piece of body) {
      bytes += piece.length;
      if (bytes >= 10 * MIB) break;
    }
    origin.stallsAt = Number.POSITIVE_INFINITY;
    expect(await read()).toBe(true);
    expect(origin.sentBytes).toBeLessThan(LAYER.length + 2 * MIB);
  });

  it.each(
    [0, 5 * MIB, LAYER.length - 100].flatMap((at) => [[at, undefined] as const, [at, 'bytes=0-'] as const]),
  )('is never complete with wrong bytes at %i and the range %s', async (offset, range) => {
    const { origin, read } = await start();
    origin.put(PATH, damagedAt(offset), '"same"');
    expect(await Promise.all([read(PATH, range), read(PATH, range)])).toEqual(['cut', 'cut']);
    origin.put(PATH, LAYER, '"same"');
    expect(await read(PATH, range)).toBe(true);
  });

  it.each([0, 1])(
    'is not complete from wrong slices that ranges have stored, with %i threads',
    async (threads) => {
      const { origin, open, read, slices } = await start('', threads);
      origin.put(PATH, damagedAt(5 * MIB));
      for (const range of [`bytes=0-${12 * MIB - 1}`, `bytes=${12 * MIB}-`])
        await buffer((await open(PATH, range)).body);
      await expect.poll(slices).toHaveLength(25);
      expect(await read()).toBe('cut');
    },
  );

  it.each([true, false])(
    'is complete if its slices are evicted while its client pauses (proven: %s)',
    async (isProven) => {
      const { edge, open, slices, store } = await start();
      if (isProven) await store();
      const { body } = await open(PATH);
      await expect.poll(() => slices().length).toBeGreaterThan(0);
      const pieces: Buffer[] = [];
      for await (const piece of body) {
        if (pieces.push(piece) % 50 !== 1) continue;
        for (const { key16, content } of slices())
          await Promise.all([edge.index.drop(key16, ''), edge.blobs.delete(content)]);
      }
      expect(Buffer.concat(pieces).equals(LAYER)).toBe(true);
    },
  );

  it('loses its proof when an evicted slice returns different', async () => {
    const { origin, edge, read, slices, store } = await start();
    origin.put(PATH, LAYER, '"same"');
    await store();
    await edge.index.drop(slices().find(({ key }) => sliceOf(key)?.index === 5)!.key16, '');
    origin.put(PATH, damagedAt(5 * MIB), '"same"');
    expect(await read()).toBe('cut');
  });

  it.each([
    [LAYER, true],
    [damagedAt(20 * MIB), 'cut'],
  ])('is checked too if its rest comes in one piece: %#', async (rest, expected) => {
    const { origin, read } = await start();
    origin.put(PATH, rest);
    origin.breaksAt = 10.5 * MIB;
    origin.refuse = ({ range }) => (range ? [500] : undefined);
    expect(await read()).toBe(expected);
  });
});

describe('A new URL with the hash of a stored file', () => {
  it('costs the origin only its head, which has its own headers', async () => {
    const { origin, open, store } = await start();
    await store();
    origin.put(OTHER, LAYER);
    origin.fields = { 'x-repository': 'other' };
    const { headers, body } = await open(OTHER);
    expect([(await buffer(body)).equals(LAYER), headers['x-repository'], headers.etag]).toEqual([
      true,
      'other',
      '"2"',
    ]);
    expect(origin.sentBytes).toBe(32 * 1024);
  });

  it('is missing if its repository lacks the layer', async () => {
    const { open, store } = await start();
    await store();
    const { statusCode, body } = await open(OTHER);
    expect([statusCode, (await buffer(body)).length]).toEqual([404, 0]);
  });

  it.each([
    ['Repr-Digest', { 'repr-digest': `sha-256=:${Buffer.from(HEX, 'hex').toString('base64')}:` }],
    ['X-Linked-Etag', { 'x-linked-etag': `"${HEX}"` }],
  ])('may name that hash in %s, but gets nothing without the file', async (_, fields) => {
    const { origin, edge, open, read, store } = await start();
    const forged = randomBytes(LAYER.length);
    for (const [path, body] of [
      ['/1/weights', LAYER],
      ['/2/weights', LAYER],
      ['/3/weights', forged],
    ] as const)
      origin.put(path, body);
    origin.fields = fields;
    await store('/1/weights');
    await expect.poll(() => edge.edge.fills.slicer.proofs.of(edge.site.id, HEX)).toBeDefined();
    origin.stallsAt = MIB;
    expect(await read('/2/weights')).toBe(true);
    origin.stallsAt = Number.POSITIVE_INFINITY;
    expect((await buffer((await open('/3/weights')).body)).equals(forged)).toBe(true);
  });

  it('gets no bytes that have other rules', async () => {
    const { origin, read, store } = await start(
      '[[rules]]\nname = "other"\npath = ["/v2/other/*"]\nlifetime = "1h"',
    );
    await store();
    origin.put(OTHER, LAYER);
    expect([await read(OTHER), origin.sentBytes]).toEqual([true, LAYER.length]);
  });
});
