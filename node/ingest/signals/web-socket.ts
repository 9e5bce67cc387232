import { hash, randomBytes } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { type OutgoingProxy, requestTo } from '../../platform/outgoing-proxy.ts';
import { VERSION } from '../../platform/version.ts';

// A WebSocket client that only receives (RFC 6455). Node's own cannot use a proxy in all supported versions, and buffers a
// message of any size.

const ACCEPT_SUFFIX = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11';
const [CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG] = [0, 1, 2, 8, 9, 10];
const FINAL = 0x80;
const MASKED = 0x80;
const CONTROL_BYTES_MAX = 125;

export interface Subscriber {
  /** Maximum size of a message, bytes. */
  readonly bytesMax: number;
  opened(): void;
  /** `text` is undefined for a binary message, or one that is too large. */
  received(text: string | undefined): void;
  /** Called once, unless `signal` has aborted. */
  ended(reason: string): void;
}

/** Connects to a `ws:` or `wss:` URL, and reports its messages until `signal` aborts. */
export function subscribe(
  url: string,
  subscriber: Subscriber,
  signal: AbortSignal,
  proxy: OutgoingProxy | undefined,
): void {
  const key = randomBytes(16).toString('base64');
  const headers = {
    connection: 'Upgrade',
    upgrade: 'websocket',
    'sec-websocket-key': key,
    'sec-websocket-version': '13',
    'user-agent': `Presage/${VERSION}`,
  };
  const request = requestTo(new URL(url.replace(/^ws/i, 'http')), { headers, signal, agent: false }, proxy);
  let connection: Duplex | undefined;
  let hasEnded = false;
  const end = (reason: string): void => {
    request.destroy();
    connection?.destroy();
    if (!hasEnded && !signal.aborted) subscriber.ended(reason);
    hasEnded = true;
  };
  signal.addEventListener('abort', () => end('closed'));
  request.on('error', ({ message }) => end(message));
  request.on('response', ({ statusCode }) => end(`status ${statusCode}`));
  request.on('upgrade', (response: IncomingMessage, socket: Duplex, early: Buffer) => {
    connection = socket.on('error', ({ message }) => end(message)).on('end', () => end('closed'));
    if (response.headers['sec-websocket-accept'] !== hash('sha1', key + ACCEPT_SUFFIX, 'base64'))
      return end('no WebSocket');
    subscriber.opened();
    const frames = readFrames(
      subscriber,
      (payload) => socket.writableNeedDrain || socket.write(pong(payload)),
    );
    frames.next();
    const read = (bytes: Buffer): void => {
      const { done, value } = hasEnded ? { done: false, value: undefined } : frames.next(bytes);
      if (done) end(value ?? 'closed');
    };
    socket.on('data', read);
    read(early);
  });
  request.end();
}

/** Is resumed with the next bytes. Returns why the connection must end. */
function* readFrames(
  { bytesMax, received }: Subscriber,
  pinged: (payload: Buffer) => void,
): Generator<undefined, string, Buffer> {
  let rest: Buffer = Buffer.alloc(0);
  /** Returns the next bytes, or with `skips` drops them as they arrive. */
  function* take(length: number, skips = false): Generator<undefined, Buffer, Buffer> {
    const pieces: Buffer[] = [];
    for (let left = length; left > 0; ) {
      if (rest.length === 0) rest = yield;
      const piece = rest.subarray(0, left);
      rest = rest.subarray(piece.length);
      left -= piece.length;
      if (!skips) pieces.push(piece);
    }
    return Buffer.concat(pieces);
  }
  let message = { pieces: [] as Buffer[], size: 0, isText: false };
  for (;;) {
    const [first = 0, second = 0] = yield* take(2);
    const [opcode, short] = [first & 0x7f, second & 0x7f];
    const long = short < 126 ? undefined : yield* take(short === 126 ? 2 : 8);
    const length = long ? long.reduce((sum, byte) => 256 * sum + byte, 0) : short;
    if (opcode === CLOSE) return 'closed by the server';
    const isControl = (opcode === PING || opcode === PONG) && length <= CONTROL_BYTES_MAX;
    if (second & MASKED || !(isControl || opcode <= BINARY)) return 'a malformed frame';
    if (isControl) {
      const payload = yield* take(length);
      if (opcode === PING) pinged(payload);
      continue;
    }
    if (opcode !== CONTINUATION) message = { pieces: [], size: 0, isText: opcode === TEXT };
    message.size += length;
    message.isText &&= message.size <= bytesMax;
    const payload = yield* take(length, !message.isText);
    if (payload.length > 0) message.pieces.push(payload);
    if (!(first & FINAL)) continue;
    received(message.isText ? Buffer.concat(message.pieces).toString() : undefined);
    message = { pieces: [], size: 0, isText: false };
  }
}

/** A client must mask what it sends. */
function pong(payload: Buffer): Buffer {
  const mask = randomBytes(4);
  const masked = payload.map((byte, at) => byte ^ (mask[at % 4] ?? 0));
  return Buffer.concat([Buffer.of(FINAL | PONG, MASKED | payload.length), mask, masked]);
}
