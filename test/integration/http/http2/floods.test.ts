import { describe, expect, it } from 'vitest';
import { settled } from '../../../support/step-clock.ts';
import { connectTo } from './fixture.ts';
import {
  CONTINUATION,
  cancel,
  DATA,
  frame,
  GOAWAY,
  GREETING,
  get,
  grant,
  HEADERS,
  initialWindow,
  join,
  MAX,
  PRIORITY,
  ping,
  post,
  priorityUpdate,
  SETTINGS,
  string,
} from './raw-client.ts';
import { FRONT, IDLE_MS, Site } from './site.ts';

/** Repeats frames for the streams 3, 5 and so on. */
const many = (frames: (id: number) => Buffer, length = 1_200) =>
  join(...Array.from({ length }, (_, n) => frames(2 * n + 3)));
const LARGE_ENTRY = join([0x40], string('x'), string('a'.repeat(4_000)));

const FLOODS: Record<string, () => Buffer> = {
  'rapid reset of misses (CVE-2023-44487)': () => many((id) => join(get(id, '/never'), cancel(id))),
  'rapid reset of hits': () => many((id) => join(get(id, '/hit'), cancel(id))),
  'MadeYouReset by WINDOW_UPDATE (CVE-2025-8671)': () => many((id) => join(get(id, '/never'), grant(id, 0))),
  'MadeYouReset by DATA': () => many((id) => join(get(id, '/never'), frame(DATA, 0, id))),
  'invalid requests (CVE-2019-9514)': () => many((id) => get(id, '')),
  'refused streams': () =>
    join(
      initialWindow(0),
      many((id) => get(id, '/hit')),
    ),
  'empty CONTINUATION (CVE-2024-27983)': () =>
    join(
      frame(HEADERS, 0, 1),
      many(() => frame(CONTINUATION, 0, 1)),
    ),
  'large CONTINUATION': () =>
    join(
      frame(HEADERS, 0, 1),
      many(() => frame(CONTINUATION, 0, 1, LARGE_ENTRY), 20),
    ),
  'PING (CVE-2019-9512)': () => many(() => ping()),
  'SETTINGS (CVE-2019-9515)': () => many(() => frame(SETTINGS, 0, 0)),
  'long SETTINGS (CVE-2020-11080)': () => frame(SETTINGS, 0, 0, Buffer.alloc(14_400)),
  PRIORITY_UPDATE: () => many((id) => priorityUpdate(id, `u=${id}`)),
  'PRIORITY (CVE-2019-9513)': () => many((id) => frame(PRIORITY, 0, id, Buffer.alloc(5))),
  'empty DATA (CVE-2019-9518)': () =>
    join(
      post(1),
      many(() => frame(DATA, 0, 1)),
    ),
  WINDOW_UPDATE: () => many(() => grant(0, 1)),
  'unknown frames': () => many(() => frame(99, 0, 0)),
  'HPACK bombs': () =>
    join(
      get(1, '/hit', LARGE_ENTRY),
      many((id) => get(id, '/never', Buffer.alloc(9, 0xbe))),
    ),
};

describe('HTTP/2 floods', () => {
  it.each(Object.keys(FLOODS))('closes the connection on %s', async (name) => {
    const { client, site, socket } = await connectTo();
    expect(await client.send(FLOODS[name]!()).outcome(MAX)).toBe('connection ENHANCE_YOUR_CALM');
    expect(site.metrics.counts.get('limit_rejected_total connection.frames')).toBe(1);
    // A request gets through if a read ends before its reset.
    expect(site.passed.length).toBeLessThan(100);
    await site.clock.advance(1_000);
    expect(socket.destroyed).toBe(true);
    await expect.poll(() => site.open).toBe(0);
  });

  it('allows the control frames that responses explain', async () => {
    const { client } = await connectTo();
    await client.send(initialWindow(MAX), grant(0, 1e6), get(1, '/hit/900000')).outcome(1);
    client.send(
      many(() => grant(0, 750)),
      get(3, '/hit'),
    );
    expect(await client.outcome(3)).toBe('200');
  });

  it.each([
    ['an HPACK bomb of 48 MB', join(LARGE_ENTRY, Buffer.alloc(12_000, 0xbe))],
    ['empty fields (CVE-2019-9516)', Buffer.alloc(15_000)],
  ])('responds to %s with 431', async (_, fields) => {
    const { client, site } = await connectTo();
    client.send(post(1, fields), frame(DATA, 0, 1, [1]), get(3, '/miss'));
    expect([await client.outcome(1), await client.outcome(3)]).toEqual(['431', '200']);
    expect(site.passed).toHaveLength(1);
  });

  it.each(['/hit', '/miss'])('resets %s if its window stays closed (CVE-2019-9511)', async (path) => {
    const { client, site, served } = await connectTo();
    await client.send(initialWindow(0), get(1, path)).until(() => client.of(HEADERS, 1)[0]);
    await site.clock.advance(IDLE_MS - 1);
    expect(served.idle).toBe(false);
    await site.clock.advance(IDLE_MS / 2);
    expect(await client.outcome(1)).toBe('stream CANCEL');
    await expect.poll(() => site.open).toBe(0);
  });

  it('keeps few bodies for closed windows, and serves the other requests when they open', async () => {
    const { client } = await connectTo(new Site(2 ** 20));
    await client
      .send(
        initialWindow(0),
        many((id) => get(id, '/hit/250000'), 12),
        cancel(23),
      )
      .roundTrip();
    await client.roundTrip();
    expect(client.frames.filter(({ type }) => type === HEADERS)).toHaveLength(5);
    expect(await client.send(initialWindow(MAX), grant(0, 1e9)).outcome(25)).toBe('200');
    expect(client.of(HEADERS, 23)).toEqual([]);
  });

  it('buffers one write for a client that opens its windows, but does not read (CVE-2019-9517)', async () => {
    const { client, socket } = await connectTo();
    client.socket.pause();
    client.send(
      initialWindow(MAX),
      grant(0, 1e9),
      many((id) => get(id, '/hit/250000'), 100),
    );
    await expect.poll(() => socket.writableLength).toBeGreaterThan(0);
    expect(socket.writableLength).toBeLessThanOrEqual(260 * 1024);
  });

  it.each([
    ['preface', GREETING.subarray(0, 9)],
    ['header block', join(GREETING, frame(HEADERS, 0, 1))],
    ['HEADERS frame', join(GREETING, get(1, '/hit').subarray(0, 20))],
  ])('closes the connection if a %s stays incomplete', async (_, bytes) => {
    const { client, site, socket } = await connectTo(undefined, bytes);
    await expect.poll(() => socket.bytesRead).toBe(bytes.length);
    await site.clock.advance(10_000);
    await client.closed;
    expect(String(client.of(GOAWAY)[0]?.payload)).toContain('head timeout');
  });

  it('begins no more misses than the client reads, and then serves the rest', async () => {
    const { client, site } = await connectTo(new Site(2 ** 20));
    await client
      .send(
        initialWindow(0),
        many((id) => get(id, '/miss/250000'), 100),
      )
      .roundTrip();
    await expect.poll(() => site.passed.length).toBe(16);
    await client.roundTrip();
    expect(site.passed).toHaveLength(16);
    expect(await client.send(initialWindow(MAX), grant(0, 1e9)).outcome(201)).toBe('200');
  });

  it('begins one request on each further connection of a network that reads nothing', async () => {
    const site = new Site(2 ** 20);
    const passedAfter = async (address: string) => {
      const { client } = await connectTo(site, GREETING, address);
      await client
        .send(
          initialWindow(0),
          many((id) => get(id, '/never'), 100),
        )
        .roundTrip();
      await client.roundTrip();
      return site.passed.splice(0).length;
    };
    for (let count = 0; count < 5; count += 1) await passedAfter('192.0.2.1');
    expect([
      await passedAfter('192.0.2.1'),
      await passedAfter('198.51.100.1'),
      await passedAfter(FRONT),
    ]).toEqual([1, 16, 100]);
  });

  it('serves a write in a network that holds too much, and a read once its neighbors have left', async () => {
    const site = new Site(2 ** 20);
    const neighbors = [];
    while (neighbors.length < 5) {
      const { client } = await connectTo(site, GREETING, '192.0.2.1');
      await client.send(many((id) => get(id, '/never'), 16)).roundTrip();
      neighbors.push(client);
    }
    const { client } = await connectTo(site, GREETING, '192.0.2.2');
    client.send(get(1, '/never'), get(3, '/hit'), post(5), frame(DATA, 1, 5));
    expect([await client.outcome(5), client.of(HEADERS, 3)]).toEqual(['200', []]);
    for (const neighbor of neighbors) neighbor.socket.destroy();
    await expect.poll(() => site.open).toBe(1);
    await site.clock.advance(250);
    expect(await client.outcome(3)).toBe('200');
  });

  it('serves the requests behind long polls', async () => {
    const { client, site } = await connectTo(new Site(2 ** 20));
    await client
      .send(
        many((id) => get(id, '/never'), 16),
        get(101, '/miss/1'),
      )
      .roundTrip();
    await site.clock.advance(1_000);
    expect(await client.outcome(101)).toBe('200');
  });

  it('begins the requests behind slow ones less and less often', async () => {
    const { client, site } = await connectTo(new Site(2 ** 20));
    await client.send(many((id) => get(id, '/never'), 100)).roundTrip();
    for (let second = 0; second < 6; second += 1) {
      await site.clock.advance(1_000);
      await client.roundTrip();
      await client.roundTrip();
    }
    expect(site.passed).toHaveLength(3 * 16);
  });

  it('serves the requests behind a long download, although its client has paused it', async () => {
    const { client } = await connectTo(new Site(2 ** 20));
    await client.send(initialWindow(2 ** 20), grant(0, 1e9), get(1, '/miss/3000000')).roundTrip();
    const received = () => client.of(DATA, 1).reduce((sum, { payload }) => sum + payload.length, 0);
    await expect.poll(received).toBe(2 ** 20);
    expect(await client.send(get(3, '/hit')).outcome(3)).toBe('200');
  });

  it('holds back the misses of a network that resets many, also on its other connections', async () => {
    const { client: first, site } = await connectTo();
    await first.send(many((id) => join(get(id, '/never'), cancel(id)), 200)).roundTrip();
    const { client } = await connectTo(site, GREETING, '192.0.2.2');
    expect(await client.send(get(1, '/miss/1'), get(3, '/miss/3'), get(5, '/hit')).outcome(5)).toBe('200');
    const { client: other } = await connectTo(site, GREETING, '198.51.100.1');
    expect(await other.send(get(1, '/miss')).outcome(1)).toBe('200');
    await settled();
    await client.send(cancel(1)).roundTrip();
    await site.clock.advance(250);
    expect(await client.outcome(3)).toBe('200');
    expect(site.passed.map(({ url }) => url)).not.toContain('/miss/1');
  });
});
