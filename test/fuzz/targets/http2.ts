import type { Socket } from 'node:net';
import { duplexPair } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ConnectionError } from '../../../node/http/http2/frames.ts';
import { encodeFields, HeaderDecoder } from '../../../node/http/http2/hpack.ts';
import {
  CONTINUATION,
  cancel,
  DATA,
  END_HEADERS,
  END_STREAM,
  endsStream,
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
  PRIORITIZED,
  ping,
  post,
  priorityUpdate,
  RawClient,
  type Received,
  RST_STREAM,
  setting,
  WHOLE,
  WINDOW_UPDATE,
} from '../../integration/http/http2/raw-client.ts';
import { Site } from '../../integration/http/http2/site.ts';
import { settled } from '../../support/step-clock.ts';
import { mustHold, type Target } from '../target.ts';

/** The requests of RFC 7541 C.4.1 and C.4.2. */
const BLOCKS = ['828684418cf1e3c2e5f23a6ba0ab90f4ff', '828684be5886a8eb10649cbf'].map((hex) =>
  Buffer.from(hex, 'hex'),
);

/** A conversation with all kinds of frames. */
const FRAMES = [
  ...['/hit', '/hit/40000', '/miss', '/miss/40000', '/never'].map((path, n) => get(2 * n + 1, path)),
  post(11, literals('content-length', '2')),
  frame(DATA, PADDED, 11, [1, 7, 0]),
  frame(DATA, END_STREAM, 11, [7]),
  post(13),
  frame(HEADERS, WHOLE, 13, literals('x', 'y')),
  frame(HEADERS, END_STREAM | PRIORITIZED, 15, [0, 0, 0, 0, 1]),
  frame(CONTINUATION, END_HEADERS, 15, head('/hit')),
  ...BLOCKS.map((block, n) => frame(HEADERS, WHOLE, 17 + 2 * n, block)),
  ...[
    cancel(9),
    priorityUpdate(7, 'u=1, i'),
    grant(3, 9),
    grant(3, 0),
    grant(0, 30_000),
    initialWindow(1),
    initialWindow(99_999),
    setting(1, 0),
    ping(),
  ],
];

type Step = Buffer | 'wait' | 'retire';

/** Lets each byte select one of `FRAMES` and its stream. Such input gets much further than mutated frames do. */
function script(input: Uint8Array): Step[] {
  let lastId = 1;
  const steps = [...input].map((byte): Step => {
    const template = FRAMES[byte & 31];
    if (!template) return byte === 31 ? 'retire' : 'wait';
    const bytes = Buffer.from(template);
    const opens = bytes[3] === HEADERS && byte < 224;
    if (opens) lastId += 2;
    if (bytes.readUInt32BE(5) !== 0)
      bytes.writeUInt32BE(opens ? lastId : Math.max(1, lastId - 2 * ((byte >> 5) % 7)), 5);
    return bytes;
  });
  return [post(1), ...steps];
}

function checkStreams(frames: readonly Received[]): void {
  const states = new Map<number, 'begun' | 'ended'>();
  for (const each of frames) {
    const { type, id, payload } = each;
    mustHold(payload.length <= 16_384, 'a frame is too large');
    if (id === 0) continue;
    mustHold(type === RST_STREAM || states.get(id) !== 'ended', 'a frame follows the end of its stream');
    mustHold(type !== DATA || states.has(id), 'DATA precedes HEADERS');
    if (type !== WINDOW_UPDATE) states.set(id, type === RST_STREAM || endsStream(each) ? 'ended' : 'begun');
  }
}

async function converse(steps: readonly Step[]): Promise<string> {
  const site = new Site();
  const [near, far] = duplexPair();
  // A socket has copied the bytes when it reports a write as done, and the server then reuses their buffer.
  const push = near.push.bind(near);
  near.push = (bytes: Buffer | null) => push(bytes && Buffer.from(bytes));
  const client = new RawClient(near).send(GREETING);
  const served = site.fastPath.serve(
    Object.assign(far as Socket, { alpnProtocol: 'h2', setTimeout: () => far }),
  );
  for (const step of steps) {
    if (step === 'wait') await nextTurn();
    else if (step === 'retire') served.retire();
    else client.send(step);
  }
  await settled();
  far.destroy();
  site.slowPath.close();
  await nextTurn();
  mustHold(!site.metrics.counts.has('INTERNAL'), 'the connection has thrown');
  mustHold(site.open === 0, 'a response outlives its connection');
  for (const { rawHeaders } of site.passed)
    mustHold(!/[\0\r\n]/.test(rawHeaders.join()), 'a request with a line break was passed on');
  checkStreams(client.frames);
  return `${site.passed.length} ${client.of(GOAWAY).at(-1)?.payload.subarray(8)}`;
}

function decodeBlock(input: Uint8Array): string {
  let fields: string[] | undefined;
  try {
    fields = new HeaderDecoder().decode(Buffer.from(input), 16_384);
  } catch (error) {
    if (error instanceof ConnectionError) return error.message;
    throw error;
  }
  const again = fields && new HeaderDecoder().decode(encodeFields(fields), MAX);
  mustHold(JSON.stringify(again) === JSON.stringify(fields), 'the fields change in a round trip');
  return `${fields?.length}`;
}

export const http2Targets: readonly Target[] = [
  { name: 'hpack', shape: 'bytes', share: 3, seeds: [join(...BLOCKS), head('/')], run: decodeBlock },
  {
    name: 'http2-bytes',
    shape: 'bytes',
    seeds: [join(...FRAMES), ...FRAMES],
    run: (input) =>
      converse([join(input.subarray(0, input.length >> 1)), 'wait', join(input.subarray(input.length >> 1))]),
  },
  {
    name: 'http2-script',
    shape: 'bytes',
    maxBytes: 64,
    seeds: [
      Uint8Array.from({ length: 32 }, (_, n) => n),
      Uint8Array.of(18, 1, 3, 30, 15, 8, 30, 6, 233, 31, 19, 78),
    ],
    run: (input) => converse(script(input)),
  },
];
