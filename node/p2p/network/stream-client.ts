import type { Connection, Stream } from '@libp2p/interface';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { CallOptions, StreamProtocol } from '../../../protocol/core/ports/streams.ts';
import {
  BUSY,
  CALL,
  CANCEL,
  type FrameReader,
  type FrameWriter,
  frameReader,
  frameWriter,
  PART,
  REFUSAL_BYTES,
  REFUSED,
  REPLY,
  TELL,
} from './frames.ts';

/** Maximum number of queued calls. Further calls throw `PEER_BUSY`. */
const WAITING_CALLS = 1024;
/** Silence in the middle of a frame after which a stream counts as stalled, real ms. */
const STALL_MS = 3_000;
/** Maximum number of unsent frames, as a multiple of the protocol's concurrency. A call sends at most two. */
const UNSENT_FACTOR = 4;
/** Timeout for opening a stream, which takes two round trips, real ms. */
const OPEN_MS = 5_000;

interface Outstanding {
  readonly request: Uint8Array;
  readonly onPart: CallOptions['onPart'];
  resolve(reply: Uint8Array): void;
  reject(error: PresageError): void;
}

interface RequestStream {
  readonly stream: Stream;
  readonly writer: FrameWriter;
  readonly reader: FrameReader;
  /** Time of the last received data, monotonic ms. */
  receivedAt: number;
}

export interface StreamClientDeps {
  readonly clock: Clock;
  readonly received: (bytes: number) => void;
  readonly violation: (error: PresageError) => void;
}

/** Client for one protocol on one connection. Multiplexes calls on a long-lived stream, which it opens on demand. */
export class StreamClient {
  readonly #connection: Connection;
  readonly #spec: StreamProtocol;
  readonly #deps: StreamClientDeps;
  readonly #queued = new Map<number, Outstanding>();
  readonly #inFlight = new Map<number, Outstanding>();
  #current: RequestStream | undefined;
  #opening = false;
  #nextCall = 1;
  #closed: PresageError | undefined;

  constructor(connection: Connection, spec: StreamProtocol, deps: StreamClientDeps) {
    this.#connection = connection;
    this.#spec = spec;
    this.#deps = deps;
  }

  call(request: Uint8Array, { deadlineMs, signal, onPart }: CallOptions): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      if (this.#closed) throw this.#closed;
      if (signal?.aborted) throw new PresageError('CANCELLED');
      if (this.#queued.size >= WAITING_CALLS) throw new PresageError('PEER_BUSY', 'too many queued calls');
      const call = this.#newCall();
      const cancelTimer = this.#deps.clock.after(deadlineMs, () => this.#cancel(call, 'PEER_TIMEOUT'));
      const onAbort = () => this.#cancel(call, 'CANCELLED');
      signal?.addEventListener('abort', onAbort, { once: true });
      const withCleanup =
        <T>(settle: (value: T) => void) =>
        (value: T) => {
          cancelTimer();
          signal?.removeEventListener('abort', onAbort);
          settle(value);
        };
      this.#queued.set(call, { request, onPart, resolve: withCleanup(resolve), reject: withCleanup(reject) });
      this.#pump();
    });
  }

  /** Whether the stream is open, and its peer keeps up with it. */
  get isFlowing(): boolean {
    return this.#current !== undefined && this.#current.writer.pending < this.#spec.concurrency;
  }

  /** Sends a request that gets no reply. It is dropped unless the stream is flowing. */
  tell(request: Uint8Array): void {
    if (this.isFlowing) this.#current?.writer.push(this.#newCall(), TELL, request);
  }

  /** Opens the stream before the first call. */
  prepare(): void {
    if (this.#current === undefined && !this.#opening) void this.#open();
  }

  close(error: PresageError): void {
    this.#closed = error;
    this.#reset(error);
  }

  #newCall(): number {
    const call = this.#nextCall;
    this.#nextCall = call === 0xffff_ffff ? 1 : call + 1;
    return call;
  }

  #cancel(call: number, code: 'PEER_TIMEOUT' | 'CANCELLED'): void {
    (this.#queued.get(call) ?? this.#inFlight.get(call))?.reject(new PresageError(code));
    this.#queued.delete(call);
    if (this.#inFlight.delete(call)) this.#current?.writer.push(call, CANCEL, new Uint8Array());
    if (this.#isStalled()) this.#reset(new PresageError('PEER_TIMEOUT', 'the request stream has stalled'));
    this.#pump();
  }

  /** Whether the peer has stopped in the middle of a reply, or no longer reads requests. */
  #isStalled(): boolean {
    if (!this.#current) return false;
    const { reader, writer, receivedAt } = this.#current;
    if (reader.partial && this.#deps.clock.monotonic() - receivedAt > STALL_MS) return true;
    return writer.pending > UNSENT_FACTOR * this.#spec.concurrency;
  }

  /** Sends queued calls, up to the protocol's concurrency. */
  #pump(): void {
    if (this.#queued.size === 0) return;
    if (this.#current === undefined) {
      this.prepare();
      return;
    }
    for (const [call, entry] of this.#queued) {
      if (this.#inFlight.size >= this.#spec.concurrency) return;
      this.#queued.delete(call);
      this.#inFlight.set(call, entry);
      this.#current.writer.push(call, CALL, entry.request);
    }
  }

  async #open(): Promise<void> {
    const { id } = this.#spec;
    this.#opening = true;
    try {
      const stream = await this.#connection.newStream(id, { signal: AbortSignal.timeout(OPEN_MS) });
      if (this.#closed) return stream.abort(this.#closed);
      this.#attach(stream);
      this.#pump();
    } catch (error) {
      this.#reset(
        this.#connection.status === 'open'
          ? new PresageError('PEER_REFUSED', `the peer did not accept ${id}`, { code: 'PEER_REFUSED' }, error)
          : new PresageError('PEER_UNKNOWN', undefined, {}, error),
      );
    } finally {
      this.#opening = false;
    }
  }

  #attach(stream: Stream): void {
    const { clock, received, violation } = this.#deps;
    const fail = (error: PresageError) => {
      if (this.#current?.stream === stream) this.#reset(error);
    };
    const lost = (cause?: unknown) =>
      fail(new PresageError('PEER_UNKNOWN', 'the stream to the peer was lost', {}, cause));
    const limits: Record<number, number | undefined> = {
      [PART]: this.#spec.partBytes,
      [REPLY]: this.#spec.reply.maxBytes,
      [REFUSED]: REFUSAL_BYTES,
      [BUSY]: 0,
    };
    const reader = frameReader({
      limit: (kind) => limits[kind],
      begin: (call) => this.#inFlight.has(call),
      end: (call, kind, payload) => {
        const entry = this.#inFlight.get(call);
        if (kind === PART) return entry?.onPart?.(payload);
        this.#inFlight.delete(call);
        if (kind === REPLY) entry?.resolve(payload);
        else entry?.reject(kind === BUSY ? new PresageError('PEER_BUSY') : refusalError(payload));
        this.#pump();
      },
    });
    const current = { stream, reader, writer: frameWriter(stream, lost), receivedAt: clock.monotonic() };
    this.#current = current;
    stream.addEventListener('message', (event) => {
      received(event.data.byteLength);
      current.receivedAt = clock.monotonic();
      try {
        reader.push(event.data);
      } catch (thrown) {
        const error = coded(thrown, 'WIRE_SCHEMA');
        violation(error);
        fail(error);
      }
    });
    stream.addEventListener('close', (event) => lost(event.error));
    // A peer that has closed its side cannot reply.
    stream.addEventListener('remoteCloseWrite', () => lost());
    // Either event may have fired before the listeners were added.
    if (stream.status !== 'open' || stream.remoteWriteStatus === 'closed') lost();
  }

  /** Aborts the stream and fails all calls. */
  #reset(error: PresageError): void {
    const stream = this.#current?.stream;
    this.#current = undefined;
    stream?.abort(error);
    for (const calls of [this.#inFlight, this.#queued]) {
      for (const entry of calls.values()) entry.reject(error);
      calls.clear();
    }
  }
}

/** Parses the payload of a `REFUSED` frame, `CODE message`. The peer is untrusted, so the code is validated. */
function refusalError(payload: Uint8Array): PresageError {
  const text = Buffer.from(payload).toString('utf8');
  const [code = 'INTERNAL'] = text.split(' ', 1);
  return new PresageError('PEER_REFUSED', `the peer refused: ${text}`, {
    code: /^[A-Z0-9_]{1,40}$/.test(code) ? code : 'INTERNAL',
  });
}
