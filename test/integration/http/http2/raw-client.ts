import { EventEmitter, once } from 'node:events';
import { constants } from 'node:http2';
import type { Duplex } from 'node:stream';
import { HeaderDecoder } from '../../../../node/http/http2/hpack.ts';

/** Builds and reads HTTP/2 frames, valid or not. It shares no framing code with the server. */

export const [DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS] = [0, 1, 2, 3, 4];
export const [PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION, PRIORITY_UPDATE] = [5, 6, 7, 8, 9, 16];
export const [ACK, END_STREAM, END_HEADERS, PADDED, PRIORITIZED] = [1, 1, 4, 8, 32];
export const WHOLE = END_STREAM | END_HEADERS;
export const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
export const MAX = 2 ** 31 - 1;

type Bytes = Uint8Array | readonly number[];
export const join = (...parts: Bytes[]): Buffer => Buffer.concat(parts.map((part) => Buffer.from(part)));
export const u32 = (value: number): Buffer => join([value >>> 24, value >>> 16, value >>> 8, value]);

export function frame(type: number, flags: number, id: number, ...parts: Bytes[]): Buffer {
  const payload = join(...parts);
  return join(u32(payload.length).subarray(1), [type, flags], u32(id), payload);
}

/** An HPACK string without Huffman coding. */
export function string(text: string): Buffer {
  const length = [Math.min(text.length, 127)];
  let rest = text.length - 127;
  for (; rest >= 128; rest >>= 7) length.push(128 | rest);
  return join(length, rest >= 0 ? [rest] : [], Buffer.from(text, 'latin1'));
}

/** Encodes `name, value, …` as literals. */
export const literals = (...fields: string[]): Buffer =>
  join(...fields.map((text, at) => join(at % 2 === 0 ? [0] : [], string(text))));

export const head = (path: string, method = 'GET'): Buffer =>
  literals(':method', method, ':scheme', 'https', ':authority', 'a.test', ':path', path);
export const get = (id: number, path: string, ...more: Bytes[]) =>
  frame(HEADERS, WHOLE, id, head(path), ...more);
export const post = (id: number, ...more: Bytes[]) =>
  frame(HEADERS, END_HEADERS, id, head('/echo', 'POST'), ...more);
export const setting = (key: number, value: number) => frame(SETTINGS, 0, 0, [0, key], u32(value));
export const initialWindow = (bytes: number) => setting(4, bytes);
export const grant = (id: number, bytes: number) => frame(WINDOW_UPDATE, 0, id, u32(bytes));
export const cancel = (id: number) => frame(RST_STREAM, 0, id, u32(constants.NGHTTP2_CANCEL));
export const priorityUpdate = (id: number, value: string) =>
  frame(PRIORITY_UPDATE, 0, 0, u32(id), Buffer.from(value));
export const ping = (flags = 0) => frame(PING, flags, 0, Buffer.from('12345678'));
export const GREETING = join(PREFACE, frame(SETTINGS, 0, 0));

const CODES =
  `NO_ERROR PROTOCOL_ERROR INTERNAL_ERROR FLOW_CONTROL_ERROR SETTINGS_TIMEOUT STREAM_CLOSED FRAME_SIZE_ERROR
  REFUSED_STREAM CANCEL COMPRESSION_ERROR CONNECT_ERROR ENHANCE_YOUR_CALM`.split(/\s+/);

export interface Received {
  readonly type: number;
  readonly flags: number;
  readonly id: number;
  readonly payload: Buffer;
}

export const endsStream = ({ type, flags }: Received): boolean =>
  type <= HEADERS && (flags & END_STREAM) !== 0;

export class RawClient {
  readonly socket: Duplex;
  readonly frames: Received[] = [];
  readonly closed: Promise<unknown>;
  readonly #events = new EventEmitter();

  constructor(socket: Duplex) {
    this.socket = socket;
    this.closed = new Promise((resolve) => socket.on('close', resolve));
    let bytes = Buffer.alloc(0);
    socket.on('error', () => undefined).on('close', () => this.#events.emit('change'));
    socket.on('data', (chunk: Buffer) => {
      bytes = Buffer.concat([bytes, chunk]);
      while (bytes.length >= 9 && bytes.length >= 9 + bytes.readUIntBE(0, 3)) {
        const payload = bytes.subarray(9, 9 + bytes.readUIntBE(0, 3));
        this.frames.push({ type: bytes[3]!, flags: bytes[4]!, id: bytes.readUInt32BE(5), payload });
        bytes = bytes.subarray(9 + payload.length);
      }
      this.#events.emit('change');
    });
  }

  send(...parts: Bytes[]): this {
    this.socket.write(join(...parts));
    return this;
  }

  of(type: number, id = 0): Received[] {
    return this.frames.filter((each) => each.type === type && each.id === id);
  }

  body(id: number): Buffer {
    return Buffer.concat(this.of(DATA, id).map(({ payload }) => payload));
  }

  /** Returns the header blocks of a stream as `[name, value, …]`. */
  fields(id: number): string[][] {
    return this.of(HEADERS, id).map(({ payload }) => new HeaderDecoder().decode(payload, MAX)!);
  }

  async until<T>(find: () => T): Promise<NonNullable<T>> {
    for (;;) {
      const found = find();
      if (found) return found;
      if (this.socket.closed) throw new Error('the server has closed the connection');
      await once(this.#events, 'change');
    }
  }

  /** Waits until the server has processed everything that was sent. */
  async roundTrip(): Promise<void> {
    const before = this.of(PING).length;
    await this.send(ping()).until(() => this.of(PING).length > before);
  }

  /** Waits for the end of a stream. Returns its status, or an error such as `stream CANCEL`. */
  async outcome(id: number): Promise<string> {
    const isFatal = ({ type, payload }: Received) => type === GOAWAY && payload.readUInt32BE(4) !== 0;
    const isLast = (each: Received) => each.id === id && (each.type === RST_STREAM || endsStream(each));
    const { type, payload } = await this.until(() =>
      this.frames.find((each) => isFatal(each) || isLast(each)),
    );
    if (type === GOAWAY) return `connection ${CODES[payload.readUInt32BE(4)]}`;
    return type === RST_STREAM ? `stream ${CODES[payload.readUInt32BE()]}` : this.fields(id)[0]![1]!;
  }
}
