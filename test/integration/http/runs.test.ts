import { randomBytes } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { request } from 'undici';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { key16Of } from '../../../protocol/core/ids.ts';
import { sliceKey, sliceOf } from '../../../protocol/core/slices.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';

const FILM = randomBytes(40 * MIB + 123);

let origin: FileOrigin;
let under: EdgeUnderTest;
const open = (range?: string) =>
  request(`${under.url}/film`, { headers: range ? { range: `bytes=${range}` } : {} });
const isWhole = async (range?: string) => (await buffer((await open(range)).body)).equals(FILM);
const slices = () => [...under.index.replicas.values()].flat().filter(({ key }) => sliceOf(key));
const ranges = () => origin.requests.map(({ range }) => range);

async function store(index: number): Promise<void> {
  const before = slices().length;
  await buffer((await open(`${index * MIB}-${(index + 1) * MIB - 1}`)).body);
  await expect.poll(() => slices().length).toBe(before + 1);
  origin.requests.length = 0;
  origin.sent.length = 0;
}

beforeEach(async () => {
  origin = new FileOrigin();
  origin.put('/film', FILM);
  origin.isStreaming = true;
  under = await startEdge({ origin: await origin.listen() });
  await store(0);
});
afterEach(async () => {
  await under.close();
  origin.close();
});

describe('A long reader of a partly stored file', () => {
  it('gets each run of missing slices as one response', async () => {
    await store(20);
    expect(await isWhole()).toBe(true);
    expect(ranges()).toEqual([`bytes=${MIB}-${20 * MIB - 1}`, `bytes=${21 * MIB}-${FILM.length - 1}`]);
  });

  it('shares that response with a crowd, also after its first reader has left', async () => {
    const first = await open();
    const others = await Promise.all([open(), open(), open()]);
    first.body.on('error', () => undefined).destroy();
    for (const body of await Promise.all(others.map((one) => buffer(one.body))))
      expect(body.equals(FILM)).toBe(true);
    expect(origin.requests).toHaveLength(1);
  });

  it('gets longer runs as a player, once it has shown that it goes on', async () => {
    expect(await isWhole('0-')).toBe(true);
    expect(ranges()[0]).toBe(`bytes=${MIB}-${2 * MIB - 1}`);
    expect([origin.requests.length < 12, origin.repeatedBytes]).toEqual([true, 0]);
  });

  it.each([undefined, '0-'])(
    'costs an origin that ignores ranges one copy, with the range %s',
    async (range) => {
      origin.ignored.add('range');
      expect(await isWhole(range)).toBe(true);
      expect(origin.sent.filter(({ end }) => end > 16 * MIB)).toHaveLength(1);
      expect(origin.requests.length).toBeLessThan(5);
    },
  );

  it.each([300_000, MIB, 5 * MIB + 1])(
    'gets the rest from an origin whose ranges end after %i bytes',
    async (max) => {
      origin.rangeMax = max;
      expect(await isWhole()).toBe(true);
      await expect.poll(() => slices()).toHaveLength(41);
      expect(origin.requests.every(({ range }) => range !== undefined)).toBe(true);
      expect(origin.sentBytes).toBeLessThan(1.3 * FILM.length);
    },
  );

  it.each([
    [FILM, true],
    [randomBytes(FILM.length), 'cut'],
  ])('joins no new slice after a purge, although the validator stays: %#', async (next, expected) => {
    origin.rangeMax = 4 * MIB;
    const pieces = (await open()).body[Symbol.asyncIterator]();
    const first = (await pieces.next()).value;
    origin.put('/film', next, '"1"');
    for (let index = 0; index <= 40; index++)
      under.index.purge(
        key16Of(sliceKey({ file: sliceOf(slices()[0]!.key)!.file, index: 40 - index }), under.site.secret),
      );
    const rest = buffer({ [Symbol.asyncIterator]: () => pieces });
    expect(
      await rest.then(
        (bytes) => Buffer.concat([first, bytes]).equals(FILM),
        () => 'cut',
      ),
    ).toBe(expected);
  });

  it('continues a run that breaks off with another', async () => {
    origin.breaksAt = 10.5 * MIB;
    expect(await isWhole()).toBe(true);
    expect(origin.requests.length).toBeLessThan(5);
  });
});
