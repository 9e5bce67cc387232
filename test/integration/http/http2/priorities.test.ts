import { describe, expect, it } from 'vitest';
import { connectTo } from './fixture.ts';
import {
  DATA,
  endsStream,
  frame,
  GREETING,
  get,
  grant,
  HEADERS,
  initialWindow,
  literals,
  MAX,
  PRIORITY,
  priorityUpdate,
  type RawClient,
  u32,
} from './raw-client.ts';
import { bodyOf, FRONT, IDLE_MS, Site } from './site.ts';

const OPEN = [grant(0, 1e9), initialWindow(MAX)];
const EXCLUSIVE = 2 ** 31;

const ask = (id: number, priority: string, path = '/hit/40000', ...fields: string[]) =>
  get(id, path, literals('priority', priority, ...fields));
const weigh = (id: number, parent: number, weight: number) =>
  frame(PRIORITY, 0, id, u32(parent), [weight - 1]);

/** Returns the streams in the order in which they got to send. */
const turnsOf = ({ frames }: RawClient): number[] =>
  frames.flatMap(({ type, id }) => (type === DATA ? id : [])).filter((id, at, ids) => id !== ids[at - 1]);

/** Keeps the windows closed until all responses are queued, and then reads them. */
async function download(frames: readonly Buffer[], address?: string): Promise<RawClient> {
  const { client } = await connectTo(undefined, GREETING, address);
  const requests = frames.filter((bytes) => bytes[3] === HEADERS).length;
  client.send(initialWindow(0), ...frames);
  await client.until(() => client.frames.filter(({ type }) => type === HEADERS).length === requests);
  await client.send(...OPEN).until(() => client.frames.filter(endsStream).length === requests);
  return client;
}

describe('HTTP/2 priorities', () => {
  it.each<[string, number[], ...Buffer[]]>([
    ['the most urgent first', [5, 3, 1], ask(1, 'u=5'), ask(3, 'u=2'), ask(5, 'u=0')],
    [
      'misses like hits',
      [5, 3, 1],
      ask(1, 'u=5', '/miss/40000'),
      ask(3, 'u=2'),
      ask(5, 'u=0', '/miss/40000'),
    ],
    ['whole responses in order', [1, 3], ask(1, 'u=1', '/hit/120000'), ask(3, 'u=1')],
    ['whole responses before incremental ones', [3, 1], ask(1, 'u=0, i'), ask(3, 'u=0, i=?0')],
    ['incremental responses in long turns', [1, 3, 1], ask(1, 'i', '/hit/200000'), ask(3, 'i')],
    ['the default where Firefox omits the header', [5, 3, 1], ask(1, 'u=4'), get(3, '/hit'), ask(5, 'u=2')],
    [
      'the default for invalid values',
      [3, 5, 7, 9, 1],
      ask(1, 'u=4'),
      ask(3, 'u=8'),
      ask(5, 'u=-1'),
      ask(7, 'u=0,,'),
      ask(9, 'u="0"', '/hit'),
    ],
    ['a header of two lines', [3, 1], ask(1, 'u=2'), ask(3, 'u=1', '/hit', 'priority', 'i')],
    ['PRIORITY_UPDATE', [3, 1], get(1, '/hit'), get(3, '/hit'), priorityUpdate(3, 'u=1')],
    ['PRIORITY_UPDATE before its request', [3, 1], priorityUpdate(3, 'u=1'), ask(1, 'u=2'), ask(3, 'u=7')],
    ["Chromium's PRIORITY", [3, 1], ask(1, 'u=2'), ask(3, 'i'), weigh(3, EXCLUSIVE, 220)],
    ['no other weights', [1, 3], ask(1, 'u=2'), ask(3, 'i'), weigh(1, 0, 37), weigh(3, EXCLUSIVE, 255)],
  ])('follows: %s', async (_, turns, ...frames) => {
    expect(turnsOf(await download(frames))).toEqual(turns);
  });

  it.each<[string, Buffer[], string?]>([
    ['a client without priorities', [get(1, '/hit/40000'), get(3, '/hit/40000')]],
    ['a front', [ask(1, 'u=7'), ask(3, 'u=0')], FRONT],
    ['an unknown proxy', [ask(1, 'u=7', '/hit/40000', 'via', '2 proxy'), ask(3, 'u=0')]],
  ])('shares the connection of %s evenly', async (_, frames, address) => {
    expect(turnsOf(await download(frames, address))).toEqual([1, 3, 1, 3, 1, 3]);
  });

  it('passes urgent responses that have no bytes or no window', async () => {
    const { client } = await connectTo();
    client.send(initialWindow(0), ask(1, 'u=0', '/never'), ask(3, 'u=0'), ask(5, 'u=7'), grant(5, 40_000));
    expect(await client.outcome(5)).toBe('200');
    expect(client.body(5).equals(bodyOf('/hit/40000'))).toBe(true);
  });

  it('lets no long download starve the others', async () => {
    const client = await download([ask(1, 'u=0', '/miss/300000'), ask(3, 'u=6'), ask(5, 'u=7')]);
    expect(client.frames.filter(endsStream).map(({ id }) => id)).toEqual([3, 5, 1]);
  });

  it('does not take a response for stalled that waits for its turn on a very slow link', async () => {
    const { client, site } = await connectTo();
    await client
      .send(initialWindow(MAX), ask(1, 'u=0', '/hit/250000'), ask(3, 'u=7'))
      .until(() => client.of(HEADERS, 3)[0]);
    for (let step = 0; step < 16; step++) {
      await site.clock.advance(IDLE_MS / 8);
      await client.send(grant(0, 1_000)).roundTrip();
    }
    expect(await client.send(...OPEN).outcome(3)).toBe('200');
  });

  it.each([
    [1_000, '200'],
    [0, 'stream CANCEL'],
  ])(
    'judges waiting responses by their connection, which takes %i bytes at a time',
    async (bytes, outcome) => {
      const { client, site } = await connectTo();
      const many = Array.from({ length: 20 }, (_, n) => ask(1 + 2 * n, 'u=3', '/miss/40000'));
      client.send(initialWindow(MAX), ...many);
      await expect.poll(() => site.passed.length, { interval: 5 }).toBe(20);
      for (let step = 0; step < 16; step++) {
        await client.send(...(bytes ? [grant(0, bytes)] : [])).roundTrip();
        await site.clock.advance(IDLE_MS / 8);
      }
      expect(await client.send(...OPEN).outcome(39)).toBe(outcome);
    },
  );

  it('serves an urgent hit while others wait for memory, but keeps a limit', async () => {
    const { client } = await connectTo(new Site(2 ** 20));
    const many = (first: number, priority: string) =>
      Array.from({ length: 20 }, (_, n) => ask(first + 2 * n, priority, '/hit/250000'));
    await client
      .send(initialWindow(0), ...many(1, 'i'), ...many(101, 'u=0'))
      .until(() => client.of(HEADERS, 101)[0]);
    await client.roundTrip();
    expect(client.frames.filter(({ type }) => type === HEADERS)).toHaveLength(12);
    expect(await client.send(...OPEN).outcome(39)).toBe('200');
  });
});
