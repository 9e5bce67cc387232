import { describe, expect, it } from 'vitest';
import { settled } from '../../../support/step-clock.ts';
import { connectTo } from './fixture.ts';
import {
  ACK,
  CONTINUATION,
  cancel,
  DATA,
  END_HEADERS,
  END_STREAM,
  frame,
  GOAWAY,
  GREETING,
  get,
  grant,
  HEADERS,
  head,
  initialWindow,
  join,
  literals,
  MAX,
  PADDED,
  PING,
  PREFACE,
  PRIORITIZED,
  PRIORITY,
  PRIORITY_UPDATE,
  PUSH_PROMISE,
  ping,
  post,
  priorityUpdate,
  RST_STREAM,
  SETTINGS,
  setting,
  string,
  u32,
  WHOLE,
  WINDOW_UPDATE,
} from './raw-client.ts';
import { bodyOf } from './site.ts';

/** The requirements on servers of RFC 9113 and RFC 7541 (HPACK), by section. */

const PROTOCOL = 'connection PROTOCOL_ERROR';
const FRAME_SIZE = 'connection FRAME_SIZE_ERROR';
const FLOW_CONTROL = 'connection FLOW_CONTROL_ERROR';
const COMPRESSION = 'connection COMPRESSION_ERROR';
const MALFORMED = 'stream PROTOCOL_ERROR';
const zeros = (length: number) => Buffer.alloc(length);

/** A title, the outcome of stream 5, and the frames to send. */
type Case = readonly [title: string, outcome: string, ...frames: Buffer[]];

function casesFor(path: string): Case[] {
  const block = head(path);
  const request = get(5, path);
  const open = join(initialWindow(0), request);
  const begun = frame(HEADERS, END_STREAM, 5, block.subarray(0, 4));
  const rest = frame(CONTINUATION, END_HEADERS, 5, block.subarray(4));
  const plus = (...fields: string[]) => get(5, path, literals(...fields));
  const only = (...fields: string[]) => frame(HEADERS, WHOLE, 5, literals(...fields));
  const indexed = (value: string) => join([0x40], string('x'), string(value));
  return [
    ['4.1 unknown frame type', '200', frame(99, 0, 0, [1]), request],
    ['4.1 undefined flags', '200', frame(HEADERS, WHOLE | 0xd2, 5, block)],
    ['4.1 reserved bit', '200', get(2 ** 31 + 5, path)],
    ['4.2 oversized HEADERS', FRAME_SIZE, plus('x', 'a'.repeat(16_384))],
    ['4.3 PRIORITY in a header block', PROTOCOL, begun, frame(PRIORITY, 0, 5, zeros(5)), rest],
    ['4.3 other HEADERS in a header block', PROTOCOL, begun, get(7, path)],
    ['5.1 DATA when half-closed', 'stream STREAM_CLOSED', open, frame(DATA, 0, 5, [1])],
    ['5.1 HEADERS when half-closed', 'stream STREAM_CLOSED', open, request],
    ['5.1 PRIORITY when half-closed', '200', open, frame(PRIORITY, 0, 5, zeros(5)), grant(5, 9)],
    ['5.1 DATA after a reset', 'stream STREAM_CLOSED', open, cancel(5), frame(DATA, 0, 5, [1])],
    ['5.1 HEADERS after a reset', 'connection STREAM_CLOSED', open, cancel(5), request],
    ['5.1 control frames when closed', '200', get(1, path), cancel(1), cancel(1), grant(1, 1), request],
    ['5.1 DATA after a stream error', '200', post(1, literals('A', '')), frame(DATA, 0, 1, [1]), request],
    ['5.1.1 even identifier', PROTOCOL, get(2, path)],
    ['5.1.1 decreasing identifier', PROTOCOL, get(7, path), request],
    ['5.3 dependency on itself', PROTOCOL, frame(HEADERS, WHOLE | PRIORITIZED, 5, u32(5), [0], block)],
    ['5.5 unknown frame in a header block', PROTOCOL, begun, frame(99, 0, 5), rest],
    ['6.2 stream 0', PROTOCOL, get(0, path)],
    [
      '6.2 padding, priority',
      '200',
      frame(HEADERS, WHOLE | PADDED | PRIORITIZED, 5, [1], zeros(5), block, [0]),
    ],
    ['6.2 too much padding', PROTOCOL, frame(HEADERS, WHOLE | PADDED, 5, [block.length + 1], block)],
    ['6.3 PRIORITY opens no stream', '200', frame(PRIORITY, 0, 9, zeros(5)), request],
    ['6.4 wrong length', FRAME_SIZE, open, frame(RST_STREAM, 0, 5, zeros(3))],
    ['6.5.2 unknown setting', '200', setting(255, 1), request],
    ['6.5.3 order of settings', '200', frame(SETTINGS, 0, 0, [0, 4], u32(0), [0, 4], u32(9)), request],
    ['6.8 GOAWAY lets streams finish', '200', open, frame(GOAWAY, 0, 0, zeros(8)), grant(5, 9)],
    ['6.9 increment of 0', MALFORMED, open, grant(5, 0)],
    ['6.9.1 overflow', 'stream FLOW_CONTROL_ERROR', open, grant(5, MAX), grant(5, MAX)],
    ['6.9.2 overflow by SETTINGS', FLOW_CONTROL, open, grant(5, MAX), initialWindow(99)],
    ['6.10 several CONTINUATION frames', '200', begun, frame(CONTINUATION, 0, 5), rest],
    ['6.10 after END_HEADERS', PROTOCOL, open, rest],
    ['6.10 on another stream', PROTOCOL, begun, frame(CONTINUATION, END_HEADERS, 0)],
    ['7 unknown error code', '200', get(1, path), frame(RST_STREAM, 0, 1, u32(255)), request],
    ['8.1 GET that DATA ends', '200', frame(HEADERS, END_HEADERS, 5, block), frame(DATA, END_STREAM, 5)],
    ['8.1 HEAD', '200', frame(HEADERS, WHOLE, 5, head(path, 'HEAD'))],
    ['8.1.1 Content-Length without a body', MALFORMED, plus('content-length', '1')],
    ...['X', '', 'a b', 'a:b', '\xe9'].map(
      (name): Case => [`8.2.1 name "${name}"`, MALFORMED, plus(name, '')],
    ),
    ...['a\rb', 'a\n', '\0', ' a', 'a\t'].map(
      (value): Case => [`8.2.1 value ${JSON.stringify(value)}`, MALFORMED, plus('x', value)],
    ),
    ['8.2.1 imitated fields', MALFORMED, get(1, path, literals('a', 'b', 'c', 'd')), plus('a', 'b\nc\nd')],
    ...['connection', 'keep-alive', 'proxy-connection', 'transfer-encoding', 'upgrade', 'te'].map(
      (name): Case => [`8.2.2 ${name}`, MALFORMED, plus(name, 'chunked')],
    ),
    ['8.2.2 TE: trailers', '200', plus('te', 'trailers')],
    ...[':x', ':status', ':method', ':scheme', ':path', ':authority'].map(
      (name): Case => [`8.3 additional ${name}`, MALFORMED, plus(name, path)],
    ),
    ['8.3 late pseudo-headers', MALFORMED, frame(HEADERS, WHOLE, 5, literals('x', ''), block)],
    ['8.3.1 no method', MALFORMED, only(':scheme', 'https', ':path', path)],
    ['8.3.1 no scheme', MALFORMED, only(':method', 'GET', ':path', path)],
    ['8.3.1 space in the path', MALFORMED, get(5, `${path} x`)],
    ['8.3.1 raw UTF-8 in the path', '200', get(5, `${path}\xc3\xa9`)],
    ['8.3.1 Host', '200', only(':method', 'GET', ':scheme', 'https', ':path', path, 'host', 'a')],
    ['8.5 CONNECT with a path', MALFORMED, frame(HEADERS, WHOLE, 5, head(path, 'CONNECT'))],
    ['HPACK 2.3.2 entry of a rejected block', '200', get(1, '', indexed('a')), get(5, path, [0xbe])],
    ['HPACK 2.3.3 unknown index', COMPRESSION, get(5, path, [0xbe])],
    ['HPACK 2.3.3 unknown name index', COMPRESSION, get(5, path, [0x7e, 0])],
    ['HPACK 4.2 two table sizes', '200', frame(HEADERS, WHOLE, 5, [0x20, 0x3f, 0xe1, 0x1f], block)],
    ['HPACK 4.2 late table size', COMPRESSION, get(5, path, [0x20])],
    ['HPACK 4.3 eviction', COMPRESSION, get(1, path, indexed('a')), frame(HEADERS, WHOLE, 5, [0x20, 0xbe])],
    ['HPACK 4.4 largest entry', '200', get(5, path, indexed('a'.repeat(4_063)), [0xbe])],
    ['HPACK 4.4 oversized entry', COMPRESSION, get(5, path, indexed(''), indexed('a'.repeat(4_064)), [0xbe])],
    ['HPACK 5.1 endless integer', COMPRESSION, get(5, path, Buffer.alloc(9, 0xff))],
    ['HPACK 5.2 truncated string', COMPRESSION, get(5, path, [0, 5, 97])],
    ['HPACK 5.2 Huffman code', '200', get(5, path, [0, 0x81, 0x1f, 0])],
    ['HPACK 5.2 long padding', COMPRESSION, get(5, path, [0, 0x82, 0x1f, 0xff, 0])],
    ['HPACK 5.2 padding of zeros', COMPRESSION, get(5, path, [0, 0x81, 0x18, 0])],
    ['HPACK 5.2 end-of-string symbol', COMPRESSION, get(5, path, [0, 0x84], u32(-1), [0])],
    ['HPACK 6.1 index 0', COMPRESSION, get(5, path, [0x80])],
    ['HPACK 6.2.3 never indexed', COMPRESSION, get(5, path, [0x10], string('x'), [0, 0xbe])],
    ['HPACK 6.3 oversized table', COMPRESSION, frame(HEADERS, WHOLE, 5, [0x3f, 0xe2, 0x1f], block)],
  ];
}

const sized = (length: string) => post(5, literals('content-length', length));
const GENERAL: Case[] = [
  ['4.2 largest DATA', '200', post(5), frame(DATA, END_STREAM, 5, zeros(16_384))],
  ['4.2 oversized DATA', FRAME_SIZE, post(5), frame(DATA, END_STREAM, 5, zeros(16_385))],
  ['5.1 DATA when idle', PROTOCOL, frame(DATA, 0, 5, [1])],
  ['5.1 RST_STREAM when idle', PROTOCOL, cancel(5)],
  ['5.1 WINDOW_UPDATE when idle', PROTOCOL, grant(5, 1)],
  ['5.1 CONTINUATION when idle', PROTOCOL, frame(CONTINUATION, END_HEADERS, 5)],
  ['5.3 dependency on itself', PROTOCOL, frame(PRIORITY, 0, 5, u32(5), [0])],
  ['6.1 stream 0', PROTOCOL, frame(DATA, 0, 0, [1])],
  ['6.1 padding', '200', sized('1'), frame(DATA, PADDED | END_STREAM, 5, [2, 7, 0, 0])],
  ['6.1 too much padding', PROTOCOL, post(5), frame(DATA, PADDED, 5, [2, 0])],
  ['6.2 truncated priority', FRAME_SIZE, frame(HEADERS, WHOLE | PRIORITIZED, 5, [0])],
  ['RFC 9218 2.1 invalid setting', PROTOCOL, setting(9, 2)],
  ['RFC 9218 7.1 update on a stream', PROTOCOL, frame(PRIORITY_UPDATE, 0, 5, u32(5))],
  ['RFC 9218 7.1 update of stream 0', PROTOCOL, priorityUpdate(0, 'u=1')],
  ['RFC 9218 7.1 truncated update', FRAME_SIZE, frame(PRIORITY_UPDATE, 0, 0, zeros(3))],
  ['6.3 stream 0', PROTOCOL, frame(PRIORITY, 0, 0, u32(1), [0])],
  ['6.3 wrong length', FRAME_SIZE, frame(PRIORITY, 0, 5, zeros(4))],
  ['6.4 stream 0', PROTOCOL, cancel(0)],
  ['6.5 ACK with a payload', FRAME_SIZE, frame(SETTINGS, ACK, 0, zeros(6))],
  ['6.5 on a stream', PROTOCOL, frame(SETTINGS, 0, 5)],
  ['6.5 wrong length', FRAME_SIZE, frame(SETTINGS, 0, 0, zeros(3))],
  ['6.5.2 ENABLE_PUSH', PROTOCOL, setting(2, 2)],
  ['6.5.2 INITIAL_WINDOW_SIZE', FLOW_CONTROL, initialWindow(MAX + 1)],
  ['6.5.2 small MAX_FRAME_SIZE', PROTOCOL, setting(5, 16_383)],
  ['6.5.2 large MAX_FRAME_SIZE', PROTOCOL, setting(5, 2 ** 24)],
  ['6.7 on a stream', PROTOCOL, frame(PING, 0, 5, zeros(8))],
  ['6.7 wrong length', FRAME_SIZE, frame(PING, 0, 0, zeros(6))],
  ['6.8 on a stream', PROTOCOL, frame(GOAWAY, 0, 5, zeros(8))],
  ['6.9 increment of 0', PROTOCOL, grant(0, 0)],
  ['6.9 wrong length', FRAME_SIZE, frame(WINDOW_UPDATE, 0, 0, zeros(3))],
  ['6.9.1 overflow', FLOW_CONTROL, grant(0, MAX)],
  ['8.1 trailers', '200', post(5), frame(DATA, 0, 5, [1]), frame(HEADERS, WHOLE, 5, literals('x', ''))],
  ['8.1 trailers without END_STREAM', MALFORMED, post(5), frame(HEADERS, END_HEADERS, 5, literals('x', ''))],
  ['8.1 pseudo-header in trailers', MALFORMED, post(5), frame(HEADERS, WHOLE, 5, [0x82])],
  ['8.1.1 long body', MALFORMED, sized('1'), frame(DATA, 0, 5, [1]), frame(DATA, END_STREAM, 5, [1])],
  ['8.1.1 short body', MALFORMED, sized('2'), frame(DATA, END_STREAM, 5, [1])],
  ['8.1.1 invalid Content-Length', MALFORMED, sized('+1')],
  ['8.1.1 two lengths', MALFORMED, post(5, literals('content-length', '1', 'content-length', '1'))],
  ['8.1.1 early trailers', MALFORMED, sized('1'), frame(HEADERS, WHOLE, 5, literals('x', ''))],
  ['8.3.1 space in the method', MALFORMED, frame(HEADERS, WHOLE, 5, head('/', 'GET /x'))],
  ['8.3.1 empty path', MALFORMED, get(5, '')],
  ['8.3.1 no path', MALFORMED, frame(HEADERS, WHOLE, 5, [0x82, 0x87])],
  ['8.4 PUSH_PROMISE', PROTOCOL, post(5), frame(PUSH_PROMISE, END_HEADERS, 5, u32(2), head('/'))],
];

function check(cases: readonly Case[]): void {
  for (const [title, outcome, ...frames] of cases) {
    it(`${title}: ${outcome}`, async () => {
      const { client } = await connectTo();
      expect(await client.send(...frames).outcome(5)).toBe(outcome);
      if (outcome.startsWith('connection')) await client.closed;
      else expect(await client.send(get(99, '/hit'), grant(99, 5)).outcome(99)).toBe('200');
    });
  }
}

describe('HTTP/2', () => {
  check(GENERAL);

  it.each([Buffer.from('GET / HTTP/1.1\r\n'), join(PREFACE, ping())])(
    '3.4 invalid preface %#',
    async (bytes) => {
      const { client } = await connectTo(undefined, bytes);
      expect(await client.outcome(1)).toBe(PROTOCOL);
    },
  );

  it('3.4, 6.5.3, 6.7 starts with SETTINGS, and acknowledges SETTINGS and PING once', async () => {
    const { client } = await connectTo();
    await client.send(frame(SETTINGS, ACK, 0), ping(ACK), get(1, '/miss')).outcome(1);
    await client.roundTrip();
    expect(client.frames[0]?.type).toBe(SETTINGS);
    expect(client.of(SETTINGS).map(({ flags }) => flags)).toEqual([0, ACK]);
    expect(client.of(PING).map(({ flags, payload }) => `${flags} ${payload}`)).toEqual(['1 12345678']);
  });

  it('6.9.1 resets a request whose body exceeds the window', async () => {
    const { client } = await connectTo();
    const data = Array<Buffer>(20).fill(frame(DATA, 0, 1, zeros(16_384)));
    client.send(frame(HEADERS, END_HEADERS, 1, head('/never', 'POST')), ...data);
    expect(await client.outcome(1)).toBe('stream FLOW_CONTROL_ERROR');
  });

  it('8.1 passes bodies in both directions concurrently, and trailers', async () => {
    const { client } = await connectTo();
    client.send(post(1), grant(0, 1e6), grant(1, 1e6));
    const piece = bodyOf('/miss/16000');
    for (let sent = 1; sent <= 20; sent++)
      await client.send(frame(DATA, 0, 1, piece)).until(() => client.body(1).length === sent * piece.length);
    expect(await client.send(frame(DATA, END_STREAM, 1)).outcome(1)).toBe('200');
    expect(client.fields(1)[1]).toEqual(['grpc-status', '0']);
  });

  it('8.1 sends 100 if asked, and stops the request after an early response', async () => {
    const { client } = await connectTo();
    client.send(
      frame(
        HEADERS,
        END_HEADERS,
        1,
        head('/miss', 'PUT'),
        literals('expect', '100-continue', 'content-length', '9'),
      ),
    );
    expect((await client.until(() => client.of(RST_STREAM, 1)[0])).payload).toEqual(u32(0));
    expect(client.fields(1).map(([, status]) => status)).toEqual(['100', '200']);
    expect(client.body(1)).toEqual(bodyOf('/miss'));
  });

  it('8.1 passes a body of tiny frames', async () => {
    const { client } = await connectTo();
    const body = bodyOf('/miss/2000');
    client.send(post(1), ...[...body].map((byte) => frame(DATA, 0, 1, [byte])), frame(DATA, END_STREAM, 1));
    await client.outcome(1);
    expect(client.body(1).equals(body)).toBe(true);
  });

  it('passes only misses to the slow path, with the address of the client', async () => {
    const { client, site } = await connectTo();
    const paths = ['/miss/600000', '/hit/200000', '/hit/0', '/miss/0', '/hit/40000', '/never'];
    client.send(initialWindow(MAX), grant(0, 1e6), ...paths.map((path, n) => get(2 * n + 1, path)));
    for (const [n, path] of paths.slice(0, -1).entries()) {
      expect(await client.outcome(2 * n + 1)).toBe('200');
      expect(client.body(2 * n + 1).equals(bodyOf(path))).toBe(true);
    }
    expect(Math.max(...client.frames.map(({ payload }) => payload.length))).toBe(16_384);
    expect(site.passed.map(({ url }) => url)).toEqual(['/miss/600000', '/miss/0', '/never']);
    expect(site.passed[2]?.socket.remoteAddress).toBe('192.0.2.1');
    client.socket.destroy();
    await expect.poll(() => site.open).toBe(0);
  });
});

describe.each(['/hit', '/miss'])('HTTP/2 with %s', (path) => {
  check(casesFor(path));

  it('4.1 reads frames that arrive byte by byte', async () => {
    const { client } = await connectTo(undefined, zeros(0));
    for (const byte of join(GREETING, get(1, path))) {
      client.send([byte]);
      await settled();
    }
    expect(await client.outcome(1)).toBe('200');
  });

  it('5.1 rejects DATA and HEADERS after a complete exchange', async () => {
    const { client } = await connectTo();
    await client.send(get(1, path), get(3, path)).outcome(1);
    await client.outcome(3);
    await client.send(frame(DATA, 0, 1, [1])).until(() => client.of(RST_STREAM, 1)[0]);
    expect(await client.send(get(3, path)).outcome(5)).toBe('connection STREAM_CLOSED');
  });

  it('5.1.2 refuses the 129th concurrent stream', async () => {
    const { client } = await connectTo();
    client.send(initialWindow(0), ...Array.from({ length: 129 }, (_, n) => get(2 * n + 1, path)));
    expect(await client.outcome(257)).toBe('stream REFUSED_STREAM');
    expect(await client.send(grant(255, 9)).outcome(255)).toBe('200');
  });

  it('5.2 serves streams beside stalled ones, and after cancelled ones', async () => {
    const { client } = await connectTo();
    client.send(get(1, `${path}/400000`), grant(1, 1e6));
    await client.until(() => client.body(1).length === 65_535);
    client.send(cancel(1), grant(0, 1e7), get(3, `${path}/400000`), get(5, `${path}/400000`), grant(5, 1e6));
    expect(await client.outcome(5)).toBe('200');
    expect(client.body(1).length).toBe(65_535);
  });

  it('6.8 finishes the streams that were sent before GOAWAY arrived, and refuses later ones', async () => {
    const { client, served, site } = await connectTo();
    await client.send(initialWindow(0), get(1, path)).roundTrip();
    served.retire();
    const { payload } = await client.until(() => client.of(PING)[1]);
    client.send(get(3, path), frame(PING, ACK, 0, payload), get(5, path));
    expect(await client.outcome(5)).toBe('stream REFUSED_STREAM');
    expect(served.idle).toBe(false);
    client.send(initialWindow(9));
    expect([await client.outcome(1), await client.outcome(3)]).toEqual(['200', '200']);
    await site.clock.advance(1_000);
    await client.closed;
    expect(client.of(GOAWAY).map((each) => each.payload)).toEqual([
      join(u32(MAX), u32(0)),
      join(u32(3), u32(0)),
    ]);
  });

  it('6.9 sends exactly as much as both windows allow, also after one was negative', async () => {
    const { client } = await connectTo();
    const steps = [
      [join(initialWindow(1), get(1, `${path}/70000`)), 1],
      [initialWindow(3), 3],
      [join(initialWindow(1), grant(1, 3)), 4],
      [grant(1, 1e6), 65_535],
      [grant(0, 1), 65_536],
      [grant(0, 1e6), 70_000],
    ] as const;
    for (const [frames, length] of steps) {
      await client.send(frames).until(() => client.body(1).length >= length);
      await client.roundTrip();
      expect(client.body(1).length).toBe(length);
    }
    expect(client.body(1).equals(bodyOf(`${path}/70000`))).toBe(true);
  });

  it('HPACK 4.2 acknowledges a smaller table', async () => {
    const { client } = await connectTo();
    await client.send(setting(1, 0), get(1, path)).outcome(1);
    expect(client.of(HEADERS, 1)[0]?.payload[0]).toBe(0x20);
  });
});
