/** The first bytes that a client sends (RFC 9113 §3.4). */
export const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
export const FRAME_HEADER_BYTES = 9;
/** The default maximum of a frame's payload, bytes. Presage neither accepts nor sends more. */
export const PAYLOAD_MAX = 16_384;
/** Initial size of all flow-control windows, bytes. */
export const DEFAULT_WINDOW = 65_535;
/** Maximum of windows and stream identifiers. */
export const UINT31_MAX = 0x7fff_ffff;
export const EMPTY: Buffer = Buffer.alloc(0);

export const TYPE = {
  data: 0,
  headers: 1,
  priority: 2,
  reset: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goAway: 7,
  windowUpdate: 8,
  continuation: 9,
  priorityUpdate: 16,
} as const;

export const FLAG = { endStream: 1, ack: 1, endHeaders: 4, padded: 8, priority: 32 } as const;

export const SETTING = {
  headerTableSize: 1,
  enablePush: 2,
  maxConcurrentStreams: 3,
  initialWindowSize: 4,
  maxFrameSize: 5,
  maxHeaderListSize: 6,
  noRfc7540Priorities: 9,
} as const;

export const ERROR = {
  none: 0,
  protocol: 1,
  internal: 2,
  flowControl: 3,
  streamClosed: 5,
  frameSize: 6,
  refusedStream: 7,
  cancel: 8,
  compression: 9,
  enhanceYourCalm: 11,
} as const;

export interface Frame<Payload extends Uint8Array = Buffer> {
  readonly type: number;
  readonly flags: number;
  /** The stream, or 0 for the connection. */
  readonly id: number;
  readonly payload: Payload;
}

export type OutgoingFrame = Frame<Uint8Array>;
export type Http2Setting = readonly [key: number, value: number];

/** An error that ends the connection (RFC 9113 §5.4.1). The client gets its code and message in GOAWAY. */
export class ConnectionError extends Error {
  readonly code: number;

  constructor(code: number, message: string) {
    super(message);
    this.code = code;
  }
}

/** Throws a `ConnectionError` unless the condition holds. */
export function ensure(condition: unknown, code: number, problem: string): asserts condition {
  if (!condition) throw new ConnectionError(code, problem);
}

/** Returns the frame that starts at `at`, or `undefined` if it is incomplete. The payload is not copied. */
export function readFrame(bytes: Buffer, at: number, end = bytes.length): Frame | undefined {
  const start = at + FRAME_HEADER_BYTES;
  if (start > end) return undefined;
  const lengthAndType = bytes.readUInt32BE(at);
  const length = lengthAndType >>> 8;
  ensure(length <= PAYLOAD_MAX, ERROR.frameSize, 'the frame is too large');
  if (start + length > end) return undefined;
  return {
    type: lengthAndType & 0xff,
    flags: bytes.readUInt8(at + 4),
    id: readUint31(bytes, at + 5),
    payload: bytes.subarray(start, start + length),
  };
}

export const readUint31 = (bytes: Buffer, at = 0): number => bytes.readInt32BE(at) & UINT31_MAX;

export const sizeOf = ({ payload }: OutgoingFrame): number => FRAME_HEADER_BYTES + payload.length;

const paddingBytes = ({ flags }: Frame): number => (flags & FLAG.padded ? 1 : 0);
const priorityBytes = ({ type, flags }: Frame): number =>
  type === TYPE.headers && flags & FLAG.priority ? 5 : 0;

/** Returns the payload of DATA or HEADERS without padding and priority. */
export function contentOf(frame: Frame): Buffer {
  const { flags, payload } = frame;
  const start = paddingBytes(frame) + priorityBytes(frame);
  if (start === 0) return payload;
  ensure(start <= payload.length, ERROR.frameSize, 'the frame is too short for its flags');
  const end = payload.length - (flags & FLAG.padded ? payload.readUInt8(0) : 0);
  ensure(start <= end, ERROR.protocol, 'the padding exceeds the frame');
  if (priorityBytes(frame) > 0) checkDependency(frame, paddingBytes(frame));
  return payload.subarray(start, end);
}

function checkDependency({ id, payload }: Frame, at: number): void {
  ensure(readUint31(payload, at) !== id, ERROR.protocol, 'a stream depends on itself');
}

/** For each type: whether it belongs to a stream, if that is fixed, and the valid lengths of its payload. */
const SHAPES: Readonly<
  Record<number, { hasStream?: boolean; fits?: (length: number, flags: number) => boolean }>
> = {
  [TYPE.data]: { hasStream: true },
  [TYPE.headers]: { hasStream: true },
  [TYPE.priority]: { hasStream: true, fits: (length) => length === 5 },
  [TYPE.reset]: { hasStream: true, fits: (length) => length === 4 },
  [TYPE.settings]: {
    hasStream: false,
    fits: (length, flags) => (flags & FLAG.ack ? length : length % 6) === 0,
  },
  [TYPE.ping]: { hasStream: false, fits: (length) => length === 8 },
  [TYPE.goAway]: { hasStream: false, fits: (length) => length >= 8 },
  [TYPE.windowUpdate]: { fits: (length) => length === 4 },
  [TYPE.priorityUpdate]: { hasStream: false, fits: (length) => length >= 4 },
};

/** Checks the rules of RFC 9113 §6 that do not depend on the state of the connection. */
export function checkShape(frame: Frame): void {
  const { type, flags, id, payload } = frame;
  const shape = SHAPES[type];
  ensure(type !== TYPE.pushPromise, ERROR.protocol, 'clients cannot push');
  ensure(shape?.hasStream !== (id === 0), ERROR.protocol, 'the frame is not allowed on this stream');
  ensure(shape?.fits?.(payload.length, flags) ?? true, ERROR.frameSize, 'the frame has the wrong length');
  if (type === TYPE.priority) checkDependency(frame, 0);
}

/** Parses and validates the payload of SETTINGS. */
export function readSettings(payload: Buffer): Http2Setting[] {
  const settings: Http2Setting[] = [];
  for (let at = 0; at < payload.length; at += 6) {
    const key = payload.readUInt16BE(at);
    const value = payload.readUInt32BE(at + 2);
    if (key === SETTING.enablePush) ensure(value <= 1, ERROR.protocol, 'invalid ENABLE_PUSH');
    if (key === SETTING.noRfc7540Priorities)
      ensure(value <= 1, ERROR.protocol, 'invalid NO_RFC7540_PRIORITIES');
    if (key === SETTING.initialWindowSize)
      ensure(value <= UINT31_MAX, ERROR.flowControl, 'invalid INITIAL_WINDOW_SIZE');
    if (key === SETTING.maxFrameSize)
      ensure(value >= PAYLOAD_MAX && value < 2 ** 24, ERROR.protocol, 'invalid MAX_FRAME_SIZE');
    settings.push([key, value]);
  }
  return settings;
}

const uint32 = (value: number): Uint8Array => Uint8Array.of(value >>> 24, value >>> 16, value >>> 8, value);

export const frameOf = (
  type: number,
  flags: number,
  id: number,
  payload: Uint8Array = EMPTY,
): OutgoingFrame => ({ type, flags, id, payload });

export const resetFrame = (id: number, code: number) => frameOf(TYPE.reset, 0, id, uint32(code));

export const windowUpdateFrame = (id: number, bytes: number) =>
  frameOf(TYPE.windowUpdate, 0, id, uint32(bytes));

export const goAwayFrame = (lastId: number, code: number, reason = '') =>
  frameOf(TYPE.goAway, 0, 0, Buffer.concat([uint32(lastId), uint32(code), Buffer.from(reason)]));

export const settingsFrame = (...settings: Http2Setting[]) =>
  frameOf(
    TYPE.settings,
    0,
    0,
    Uint8Array.from(settings.flatMap(([key, value]) => [key >>> 8, key, ...uint32(value)])),
  );

export const SETTINGS_ACK = frameOf(TYPE.settings, FLAG.ack, 0);

/** Splits a header block into HEADERS and, if necessary, CONTINUATION frames. */
export function headerFrames(id: number, flags: number, block: Uint8Array): OutgoingFrame[] {
  if (block.length <= PAYLOAD_MAX) return [frameOf(TYPE.headers, flags | FLAG.endHeaders, id, block)];
  const frames = [frameOf(TYPE.headers, flags, id, block.subarray(0, PAYLOAD_MAX))];
  for (let at = PAYLOAD_MAX; at < block.length; at += PAYLOAD_MAX) {
    const end = at + PAYLOAD_MAX;
    frames.push(
      frameOf(TYPE.continuation, end < block.length ? 0 : FLAG.endHeaders, id, block.subarray(at, end)),
    );
  }
  return frames;
}

/** Writes the header of a frame into `bytes`. */
export function writeHeader(
  bytes: Buffer,
  at: number,
  { type, id }: OutgoingFrame,
  flags: number,
  length: number,
): void {
  bytes.writeInt32BE((length << 8) | type, at);
  bytes[at + 4] = flags;
  bytes.writeUInt32BE(id, at + 5);
}

/** Writes frames into `bytes`, and returns their length. */
export function serialize(frames: readonly OutgoingFrame[], bytes: Buffer): number {
  let at = 0;
  for (const frame of frames) {
    const { flags, payload } = frame;
    writeHeader(bytes, at, frame, flags, payload.length);
    bytes.set(payload, at + FRAME_HEADER_BYTES);
    at += FRAME_HEADER_BYTES + payload.length;
  }
  return at;
}
