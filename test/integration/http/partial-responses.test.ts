import { afterEach, describe, expect, it } from 'vitest';
import { begin, end, get, keyOf, origin, under } from './fill-fixture.ts';
import type { Handler } from './origin.ts';

afterEach(end);

type Headers = Record<string, string>;
const FRESH = { 'cache-control': 'max-age=60' };
const TAGGED = { etag: '"1"' };

/** An origin that answers every range request with the same part of a text. */
const sends =
  (first: number, last: number, fields: Headers = {}, text = '0123456789'): Handler =>
  ({ headers }, response) => {
    if (!headers.range) return void response.writeHead(200, { ...FRESH, ...fields }).end(text);
    response.writeHead(206, { ...FRESH, 'content-range': `bytes ${first}-${last}/10`, ...fields });
    response.end(text.slice(first, last + 1));
  };

const read = async (range?: string, more: Headers = {}) =>
  (await get('/a', { ...(range && { range: `bytes=${range}` }), ...more })).bytes.toString();
const isKept = async (range: string, more: Headers = {}) =>
  (await get('/a', { range: `bytes=${range}`, 'cache-control': 'only-if-cached', ...more })).status !== 504;

describe('Partial responses', () => {
  it('answers the same range, a smaller one, an open-ended one and a suffix without a validator', async () => {
    await begin(sends(5, 9));
    expect(await read('-5')).toBe('56789');
    expect(await Promise.all(['-5', '6-8', '6-', '-1'].map((range) => read(range)))).toEqual([
      '56789',
      '678',
      '6789',
      '9',
    ]);
    expect(await get('/a', { range: 'bytes=7-9' })).toMatchObject({
      status: 206,
      headers: { 'content-range': 'bytes 7-9/10' },
    });
    expect(origin.seen).toHaveLength(1);
    expect([await isKept('4-6'), await isKept('-5', { 'if-range': '"2"' })]).toEqual([false, false]);
  });

  it.each([
    ['the same ETag', TAGGED, TAGGED],
    ['no validator', {}, {}],
    ['a weak ETag', { etag: 'W/"1"' }, { etag: 'W/"1"' }],
    ['different ETags', TAGGED, { etag: '"2"' }],
    ['an unexpected range', TAGGED, { ...TAGGED, 'content-range': 'bytes 4-8/10' }],
  ])('does not combine parts with %s', async (_, before, after) => {
    await begin(sends(0, 4, before));
    await read('0-4');
    origin.handler = sends(5, 9, after, 'abcdefghij');
    expect(await read()).toBe('abcdefghij');
  });

  it.each<Headers>([
    { 'cache-control': 'private, max-age=60' },
    { 'set-cookie': 'a=b' },
    { 'content-range': 'bytes 4-9/10' },
    { 'content-range': 'bytes 6-9/10' },
  ])('does not reuse five bytes with %o', async (fields) => {
    await begin(sends(5, 9, fields));
    await read('-5');
    expect(await isKept('6-8')).toBe(false);
  });

  it('reuses an unusual coding only for the same Accept-Encoding', async () => {
    await begin(sends(5, 9, { 'content-encoding': 'zstd' }));
    await read('-5', { 'accept-encoding': 'zstd' });
    expect([await isKept('-5', { 'accept-encoding': 'zstd' }), await isKept('-5')]).toEqual([true, false]);
  });

  it('respects Vary', async () => {
    await begin(sends(5, 9, { vary: 'accept' }));
    await read('-5', { accept: 'a' });
    expect([await isKept('-5', { accept: 'a' }), await isKept('-5', { accept: 'b' })]).toEqual([true, false]);
  });

  it.each([
    ['expiry', () => under.demand.push(61_000)],
    ['a purge', () => under.index.purge(keyOf('/a'))],
    ['an unsafe request', () => fetch(`${under.url}/a`, { method: 'DELETE' })],
  ])('stops serving a part after %s', async (_, event) => {
    await begin(sends(5, 9));
    await read('-5');
    await event();
    expect(await isKept('-5')).toBe(false);
  });

  it('does not keep a part that was requested before an unsafe request', async () => {
    await begin(async (message, response, seen) => {
      if (message.method === 'GET') await fetch(`${under.url}/a`, { method: 'DELETE' });
      await sends(5, 9)(message, response, seen);
    });
    expect([await read('-5'), await isKept('-5')]).toEqual(['56789', false]);
  });
});

describe('A range of a stored file', () => {
  const OF_MESSAGE = {
    'x-amz-checksum-crc32': 'AAAAAA==',
    'content-digest': 'sha-256=:AA==:',
    'content-md5': 'AA==',
  };
  const OF_FILE = { 'repr-digest': 'sha-256=:AA==:', 'accept-ranges': 'bytes', ...TAGGED };

  it.each([10, 9 << 20])('has none of the checksums of the 200 with its %i bytes', async (size) => {
    await begin((_, response) => {
      response
        .writeHead(200, { ...FRESH, ...OF_MESSAGE, ...OF_FILE, 'content-length': size })
        .end(Buffer.alloc(size));
    });
    for (const _ of ['miss', 'hit'])
      expect((await get('/a')).headers['x-amz-checksum-crc32']).toBe('AAAAAA==');
    for (const range of ['bytes=4-7', 'bytes=0-1,8-9']) {
      const { status, headers } = await get('/a', { range });
      expect([status, headers['repr-digest']]).toEqual([206, OF_FILE['repr-digest']]);
      expect(Object.keys(headers).filter((name) => name in OF_MESSAGE)).toEqual([]);
    }
  });
});
