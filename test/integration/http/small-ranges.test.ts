import { randomBytes } from 'node:crypto';
import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';

const TILES = randomBytes(17 * MIB);

let origin: FileOrigin;
let under: EdgeUnderTest;
async function begin(setting: Partial<EdgeSetting> = {}): Promise<void> {
  origin = new FileOrigin();
  origin.put('/tiles', TILES);
  under = await startEdge({ origin: await origin.listen(), ...setting });
}
afterEach(async () => {
  await under.close();
  origin.close();
});

/** Checks 1,000 bytes, and returns Cache-Status. */
async function read(start: number, file: Buffer = TILES): Promise<string> {
  const { body, headers } = await request(`${under.url}/tiles`, {
    headers: { range: `bytes=${start}-${start + 999}` },
  });
  expect(file.subarray(start, start + 1_000).equals(await body.bytes())).toBe(true);
  return String(headers['cache-status']);
}

const stored = (count: number) => expect.poll(() => under.index.replicas.size).toBe(count);

describe('A small range of a huge file', () => {
  it('is passed on until its slice is wanted again', async () => {
    await begin();
    await read(3 * MIB + 5);
    await stored(1);
    expect(await read(7 * MIB)).toContain('fwd=partial; detail=small-range');
    await read(10 * MIB - 500);
    expect(origin.sentBytes).toBe(HEAD_BYTES + 3_000);
    for (const start of [3 * MIB + 9_000, 7 * MIB]) await read(start);
    await stored(3);
    expect(await read(7 * MIB + 50_000)).toContain('hit');
    expect(origin.sentBytes).toBe(HEAD_BYTES + 3_000 + 2 * MIB);
  });

  it('costs no slice in a crowd of first requests', async () => {
    await begin();
    await Promise.all([1, 2, 3, 4].map((slice) => read(slice * MIB)));
    expect(origin.sentBytes).toBeLessThan(MIB);
  });

  it('takes its slice at once if another PoP stores it', async () => {
    await begin({ fill: () => ({ fill: async () => undefined, isHeld: () => true }) });
    await read(0);
    await stored(1);
    await read(MIB);
    await stored(2);
  });

  it('ends the use of stored parts if it shows that the file has changed', async () => {
    await begin();
    await read(0);
    await stored(1);
    const next = origin.put('/tiles', Buffer.alloc(TILES.length, 1));
    await read(5 * MIB, next);
    await read(0, next);
  });
});

it('The first range of a video goes as it came even among shareable ones, because its link may work only once', async () => {
  await begin({ site: { rules: [{ name: 'all', lifetime: '1h' }] } });
  origin.put('/first.mp4', TILES.subarray(0, 1_000));
  await (await request(`${under.url}/first.mp4`)).body.dump();
  const film = origin.put('/private.mp4', TILES.subarray(0, 2 * MIB));
  origin.fields = { 'cache-control': 'no-store' };
  const { body } = await request(`${under.url}/private.mp4`, { headers: { range: 'bytes=0-' } });
  expect(film.equals(await body.bytes())).toBe(true);
  expect(origin.requests.slice(1).map(({ range }) => range)).toEqual(['bytes=0-']);
});
