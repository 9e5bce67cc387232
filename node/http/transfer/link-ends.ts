import { connect, type TLSSocket } from 'node:tls';
import type { MessagePort } from 'node:worker_threads';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES, PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Endpoint } from '../../config/units.ts';
import { compress, isDense } from '../../platform/compression.ts';
import { OpenFile } from '../../platform/open-file.ts';
import { preparePageCache } from '../../platform/page-cache.ts';
import { adopt, pooled, recycle } from '../../platform/piece-pool.ts';
import type { LentExtent } from '../threads/link.ts';
import { fingerprintOf, type TransferCertificate } from './certificate.ts';
import { CONNECT_MS, PROBE_MS } from './connection.ts';
import { ACCEPTANCE, FrameReader, frameHeader } from './link-frames.ts';
import type { ServedTransfer } from './served-connection.ts';

/** Frames that the main thread has not taken yet, at which a link stops reading. */
const UNTAKEN_MAX = 16;
/** Wait for a link after which a piece gets only a short frame, real ms. */
const SLOW_TURN_MS = 1_000;
/** TLS delivers one record at a time, and each is copied at once. */
const INBOX = Buffer.allocUnsafeSlow(16 * 1024);

/** What a parent sends: bytes in a buffer that the transfer thread gets, or an extent of a file that the sender holds. */
export type Payload = { readonly buffer: ArrayBuffer; readonly length: number } | LentExtent;
export type Outgoing = 'piece' | 'compressible' | 'part';
/** The number of bytes that were sent from the start of a payload. It is 0 for an extent that has left the page cache. */
export type SendResult = number | 'closed';

export type ToEnds =
  | readonly [type: 'open', link: number, parent: PopId]
  | readonly [type: 'close', link: number]
  // Answers each frame, if possible with a buffer in place of the one that it came in.
  | readonly [type: 'taken', link: number, spare: ArrayBuffer | undefined]
  | readonly [type: 'send', turn: number, child: PopId, link: number, response: number, Outgoing, Payload];

export type FromEnds =
  | readonly [type: 'opened' | 'closed', link: number]
  | readonly [type: 'piece' | 'part', link: number, response: number, buffer: ArrayBuffer, length: number]
  | readonly [type: 'child', child: PopId, link: number | undefined]
  | readonly [type: 'sent', turn: number, result: SendResult];

export interface Parent {
  readonly fingerprint: string;
  readonly addresses: readonly Endpoint[];
}

interface ToParent {
  readonly pop: PopId;
  socket?: TLSSocket;
  reader?: FrameReader;
  untaken: number;
}

interface ToChild {
  readonly link: number;
  readonly connection: ServedTransfer;
  /** Resolves when all frames so far are written. */
  last: Promise<unknown>;
}

/** Both ends of the body links of a PoP, in its transfer thread. */
export class LinkEnds {
  readonly #port: MessagePort;
  readonly #own: TransferCertificate;
  readonly #parents = new Map<number, ToParent>();
  readonly #children = new Map<PopId, ToChild>();

  constructor(port: MessagePort, own: TransferCertificate, parentOf: (pop: PopId) => Parent | undefined) {
    this.#port = port;
    this.#own = own;
    port.on('message', (message: ToEnds) => {
      if (message[0] === 'open') void this.#open(message[1], message[2], parentOf(message[2]));
      else if (message[0] === 'close') this.#close(message[1]);
      else if (message[0] === 'taken') this.#taken(message[1], message[2]);
      else void this.#send(message).then((result) => this.#tell(['sent', message[1], result]));
    });
  }

  /** Turns a child's connection to the transfer port into its link. That replaces an earlier one. */
  serve(child: PopId, link: number, connection: ServedTransfer): void {
    const { socket } = connection;
    const end = { link, connection, last: preparePageCache() };
    this.#children.get(child)?.connection.socket.destroy();
    this.#children.set(child, end);
    this.#tell(['child', child, link]);
    socket.write(ACCEPTANCE);
    socket.once('close', () => {
      if (this.#children.get(child) !== end) return;
      this.#children.delete(child);
      this.#tell(['child', child, undefined]);
    });
  }

  /** Closes the link to a parent. */
  disconnect(parent: PopId): void {
    for (const [link, { pop }] of this.#parents) if (pop === parent) this.#close(link);
  }

  #send([, , child, link, response, kind, payload]: Extract<ToEnds, { 0: 'send' }>): Promise<SendResult> {
    const end = this.#children.get(child);
    if (end?.link !== link) return Promise.resolve('closed');
    const queuedAt = performance.now();
    const sending = end.last.then(() => {
      // Take short turns on a slow link, or each client would get nothing while all others get a chunk, and time out.
      const isSlow = kind !== 'part' && performance.now() - queuedAt > SLOW_TURN_MS;
      const length = isSlow ? Math.min(payload.length, PIECE_BYTES) : payload.length;
      return writeFrame(end.connection, response, kind, { ...payload, length });
    });
    end.last = sending;
    return sending;
  }

  /** Tries the addresses of a parent in order, and reads its frames until the connection closes. */
  async #open(link: number, pop: PopId, parent: Parent | undefined): Promise<void> {
    const end: ToParent = { pop, untaken: 0 };
    let isAccepted = false;
    const reader = () =>
      new FrameReader({
        accepted: () => {
          isAccepted = true;
          end.socket?.setTimeout(0).setKeepAlive(true, PROBE_MS);
          this.#tell(['opened', link]);
        },
        isFull: () => end.untaken >= UNTAKEN_MAX,
        received: (response, kind, { buffer, length }) => {
          end.untaken += 1;
          this.#port.postMessage([kind, link, response, buffer, length] satisfies FromEnds, [buffer]);
        },
      });
    this.#parents.set(link, end);
    for (const address of parent?.addresses ?? []) {
      if (isAccepted || !this.#parents.has(link)) break;
      end.reader = reader();
      const socket = this.#connect(address, (bytes) => read(end, bytes));
      end.socket = socket;
      socket.once('secureConnect', () => {
        const certificate = socket.getPeerX509Certificate();
        if (!certificate || fingerprintOf(certificate) !== parent?.fingerprint) socket.destroy();
        else socket.write(`GET /bodies/${link} HTTP/1.1\r\nHost: pop\r\n\r\n`);
      });
      await new Promise((closed) => socket.once('close', closed));
    }
    this.#parents.delete(link);
    this.#tell(['closed', link]);
  }

  #connect(address: Endpoint, received: (bytes: Buffer) => boolean): TLSSocket {
    const callback = (length: number) => received(INBOX.subarray(0, length));
    const identity = { cert: this.#own.certificate, key: this.#own.key, rejectUnauthorized: false };
    const options = { ...address, ...identity, timeout: CONNECT_MS, onread: { buffer: INBOX, callback } };
    const socket = connect({ ...options, minVersion: 'TLSv1.3' });
    return socket.on('error', () => undefined).on('timeout', () => socket.destroy());
  }

  #close(link: number): void {
    this.#parents.get(link)?.socket?.destroy();
    this.#parents.delete(link);
  }

  #taken(link: number, spare: ArrayBuffer | undefined): void {
    if (spare) recycle(adopt(spare, spare.byteLength));
    const end = this.#parents.get(link);
    if (end && --end.untaken < UNTAKEN_MAX && read(end) && end.socket?.isPaused()) end.socket.resume();
  }

  #tell(message: FromEnds): void {
    this.#port.postMessage(message);
  }
}

/** Parses new bytes of a link, or else those that were held back. Returns whether more may be read. */
function read(end: ToParent, bytes?: Buffer): boolean {
  const { socket, reader } = end;
  if (!socket || socket.destroyed) return false;
  try {
    if (bytes) reader?.push(bytes);
    else reader?.resume();
  } catch {
    socket.destroy();
  }
  if (end.untaken >= UNTAKEN_MAX) socket.pause();
  return end.untaken < UNTAKEN_MAX;
}

/** Never rejects. */
async function writeFrame(
  { socket, write }: ServedTransfer,
  response: number,
  kind: Outgoing,
  payload: Payload,
): Promise<SendResult> {
  const plain = 'buffer' in payload ? adopt(payload.buffer, payload.length) : readCached(payload);
  if (!plain) return 0;
  // Compress in short frames: the child sees no byte of one before its end, and would take a slow link for dead.
  const isPacked = kind === 'compressible' && !isDense(plain);
  try {
    if (!isPacked) socket.write(frameHeader(response, kind === 'part' ? kind : 'piece', plain.length));
    // Write in steps, because a TLS connection keeps a buffer for its longest write.
    for (let at = 0; at < plain.length; at += PIECE_BYTES) {
      const part = plain.subarray(at, at + PIECE_BYTES);
      const packed = isPacked ? compress(part) : undefined;
      if (isPacked) socket.write(frameHeader(response, packed ? 'zstd' : 'piece', (packed ?? part).length));
      await write(packed ?? part);
    }
    recycle(plain);
  } catch {
    socket.destroy();
  }
  return socket.destroyed ? 'closed' : payload.length;
}

const UNCACHED = () => Promise.reject(new PresageError('INTERNAL', 'only the main thread reads the disk'));

/** Reads all of an extent before its frame begins, so that a damaged file cannot break the link of other responses. */
function readCached({ fd, stamp, markUnverified, position, length }: LentExtent): Buffer | undefined {
  const file = new OpenFile(fd, { stamp, markUnverified, load: UNCACHED, close: () => undefined });
  if (length > CHUNK_BYTES || !file.isReady(position, length)) return undefined;
  const bytes = pooled(length);
  try {
    file.read([bytes], position);
    return bytes;
  } catch {
    return undefined;
  }
}
