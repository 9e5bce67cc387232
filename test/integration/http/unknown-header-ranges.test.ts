import { randomBytes } from 'node:crypto';
import { describe, expect, it, onTestFinished } from 'vitest';
import { http } from '../../e2e/daemon.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';

type Headers = Record<string, string>;

const FILM = randomBytes(10 * MIB);
const APP = { 'x-app': 'com.example.app' };

async function begin() {
  const origin = new FileOrigin();
  origin.put('/film', FILM, '"a"');
  const under = await startEdge({ origin: await origin.listen() });
  onTestFinished(() => under.close().then(() => origin.close()));
  /** Reads the third MiB. */
  const get = async (headers: Headers) => {
    const range = `bytes=${2 * MIB}-${3 * MIB - 1}`;
    const response = await http({ url: `${under.url}/film`, headers: { range, ...headers } });
    await under.edge.fills.written();
    return { body: response.body, isHit: response.headers['cache-status']?.includes('; hit') };
  };
  const trials = () => origin.requests.filter((headers) => headers['sec-purpose'] === 'prefetch');
  return { origin, under, get, trials };
}

describe('The ranges of a large file', () => {
  it.each<Headers>([{ 'want-digest': 'SHA-256;q=1' }, { date: 'Sat, 02 Jan 2027 12:00:00 GMT' }])(
    'are stored at once for a client with %j',
    async (headers) => {
      const { get, under, trials } = await begin();
      await get(headers);
      await expect.poll(() => under.index.replicas.size).toBe(2);
      expect([(await get({})).isHit, trials()]).toEqual([true, []]);
    },
  );

  it('are those of a member whose key changes the bytes, but neither ETag nor length', async () => {
    const { get, origin, under } = await begin();
    const guests = Buffer.alloc(FILM.length);
    origin.refuse = (headers) => void origin.put('/film', headers['x-api-key'] ? FILM : guests, '"a"');
    for (const key of ['ann', 'bob', 'ann', 'bob'])
      expect((await get({ 'x-api-key': key })).body.equals(FILM.subarray(2 * MIB, 3 * MIB))).toBe(true);
    expect([under.index.replicas.size, origin.requests.length]).toEqual([0, 4]);
  });

  it.each([
    ['a strong ETag', {}, APP],
    ['a weak ETag', { etag: 'W/"a"' }, APP],
    ['only a date', { etag: undefined, 'last-modified': 'Thu, 01 Jan 2015 00:00:00 GMT' }, APP],
    ['private', { 'cache-control': 'private, max-age=60' }, APP],
    ['Vary on the header', { vary: 'x-app' }, APP],
    ['a token', { 'cache-control': 'public, max-age=60' }, { ...APP, authorization: 'Bearer a' }],
  ])('cause no request without the header with %s', async (_, fields, headers) => {
    const { get, origin } = await begin();
    origin.fields = fields;
    for (const _ of [1, 2, 3]) await get(headers);
    expect(origin.requests.map((sent) => sent['x-app'])).toEqual(Array(3).fill(APP['x-app']));
  });
});
