import type { Stream } from '@libp2p/interface';
import { coded, type ErrorCode, PresageError } from '../../protocol/errors.ts';
import type { StreamProtocol } from '../../protocol/ports/streams.ts';
import { BUSY, CALL, CANCEL, frameReader, frameWriter, REFUSAL_BYTES, REFUSED, REPLY } from './frames.ts';

/**
 * Maximum calls in progress per stream, as a multiple of the protocol's concurrency. It is above 1 because the client
 * considers a cancelled or answered call finished before the server does.
 */
const STREAM_FACTOR = 2;
/** Maximum unsent replies in addition to the calls in progress. Above it, the server stops reading requests. */
const PENDING_FRAMES = 64;

export interface StreamServerDeps {
  /** Reserves one of the protocol's call slots. Returns a function that releases it, or `undefined` if none is free. */
  readonly enter: () => (() => void) | undefined;
  /** Calls the handler. Returns `undefined` if none is registered yet. */
  readonly answer: (request: Uint8Array) => Promise<Uint8Array> | undefined;
  readonly received: (bytes: number) => void;
  readonly answered: (result: ErrorCode | 'OK') => void;
  readonly violation: (error: PresageError) => void;
}

/** Serves the calls on one request stream. Sends replies in the order in which they are ready. */
export function serveStream(stream: Stream, spec: StreamProtocol, deps: StreamServerDeps): void {
  const working = new Map<number, { cancelled: boolean }>();
  let open = true;
  const fail = (thrown: unknown) => {
    if (!open) return;
    open = false;
    stream.abort(coded(thrown, 'WIRE_SCHEMA'));
  };
  const writer = frameWriter(stream, fail);
  const full = () => writer.pending > STREAM_FACTOR * spec.concurrency + PENDING_FRAMES;
  // Always runs in a microtask, because libp2p 3.3 undoes a `pause()` that is called during `resume()`.
  const balance = () => {
    if (!open || stream.readStatus === 'closed' || stream.readStatus === 'closing') return;
    if (full()) stream.pause();
    else stream.resume();
  };
  const send = (call: number, kind: number, payload: Uint8Array, done?: () => void) => {
    if (!open) return done?.();
    writer.push(call, kind, payload, () => {
      done?.();
      queueMicrotask(balance);
    });
    queueMicrotask(balance);
  };

  const work = async (call: number, request: Uint8Array, leave: () => void) => {
    const state = { cancelled: false };
    working.set(call, state);
    const done = () => {
      working.delete(call);
      leave();
    };
    let result: ErrorCode | 'OK' = 'OK';
    try {
      const answer = deps.answer(request);
      if (answer === undefined) {
        result = 'PEER_BUSY';
        send(call, BUSY, new Uint8Array(), done);
      } else {
        const reply = await answer;
        if (reply.length > spec.reply.maxBytes) {
          throw new PresageError('WIRE_TOO_LARGE', `reply of ${reply.length} bytes is too large`);
        }
        if (state.cancelled) done();
        else send(call, REPLY, reply, done);
      }
    } catch (thrown) {
      const error = coded(thrown);
      result = error.code;
      // Messages of unexpected errors could reveal internal details, so send only the code.
      const text = error.code === 'INTERNAL' ? error.code : `${error.code} ${error.message}`;
      send(call, REFUSED, Buffer.from(text).subarray(0, REFUSAL_BYTES), done);
    } finally {
      deps.answered(result);
    }
  };
  const reader = frameReader({
    limit: (kind) => (kind === CALL ? spec.request.maxBytes : kind === CANCEL ? 0 : undefined),
    begin: () => true,
    end: (call, kind, payload) => {
      if (kind === CANCEL) {
        const state = working.get(call);
        if (state) state.cancelled = true;
        return;
      }
      if (working.has(call)) throw new PresageError('WIRE_SCHEMA', 'a call number is used twice');
      const leave = working.size < STREAM_FACTOR * spec.concurrency ? deps.enter() : undefined;
      if (leave === undefined) {
        deps.answered('PEER_BUSY');
        send(call, BUSY, new Uint8Array());
      } else void work(call, payload, leave);
    },
  });
  stream.addEventListener('message', (event) => {
    if (!open) return;
    deps.received(event.data.byteLength);
    try {
      reader.push(event.data);
    } catch (thrown) {
      deps.violation(coded(thrown, 'WIRE_SCHEMA'));
      fail(thrown);
    }
  });
  stream.addEventListener('close', () => {
    open = false;
  });
  stream.addEventListener('remoteCloseWrite', () => {
    stream.close().catch(fail);
  });
}
