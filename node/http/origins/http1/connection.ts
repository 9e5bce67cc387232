import type { Socket } from 'node:net';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { EventLoop, Timer } from '../../../platform/io.ts';
import { readIntoSharedBuffer, useLongReads } from '../../messages/shared-buffer.ts';
import { hasConnectionToken, type SignIn } from '../../messages/sign-in.ts';
import { mayRepeat, type PendingCall } from './pending-call.ts';
import { type Serialized, writeBody } from './request-writer.ts';
import { isReset, surviveFailedWrites } from './resets.ts';
import type { ParsedResponseHead } from './response-head.ts';
import { ResponseParser, type ResponseSink } from './response-parser.ts';

/** Codes with which a connection fails when the other side has closed it. */
const CLOSED = new Set(['ECONNRESET', 'EPIPE', 'ECONNABORTED', 'ETIMEDOUT']);
/** Time after a request within which a 408 may have been sent before the request arrived, real ms. */
const CROSSING_MS = 2_000;

/** The pool of a connection. */
export interface ConnectionOwner {
  /** The connection may serve another request. */
  released(connection: OriginConnection): void;
  closed(connection: OriginConnection): void;
  /** Called whenever the origin has sent bytes. */
  heard(connection: OriginConnection): void;
}

/** An HTTP/1.1 connection to an origin. It serves one request at a time, and closes if its state is uncertain. */
export class OriginConnection implements ResponseSink {
  /** Times of `EventLoop.now`. */
  readonly openedAt: number;
  releasedAt: number;
  /** Idle time that the origin has last stated, ms. */
  statedIdleMs: number | undefined;
  /** The only sign-in whose requests the connection may carry. */
  readonly signIn: SignIn | undefined;
  readonly #socket: Socket;
  readonly #owner: ConnectionOwner;
  readonly #loop: EventLoop;
  /** Leaves the socket as it was before this object took it. */
  readonly #detach: () => void;
  #call: PendingCall | undefined;
  #parser: ResponseParser | undefined;
  #requests = 0;
  /** Start of the current request. */
  #sentAt = 0;
  /** Whether the origin has refused a request with a body. It resets the connection if it has not read all of that. */
  #refusesUpload = false;
  #writeError: Error | undefined;
  #persists = true;
  /** Set while the body of the request is being written. */
  #stopUpload: (() => void) | undefined;
  /** Whether the response asks a sign-in for its next leg. */
  #isChallenged = false;
  /** The trailers of a challenge that has overtaken the upload. It ends with the upload, to save the connection. */
  #heldEnd: readonly string[] | undefined;
  /** Runs out if the head is late. Between requests, it runs out without effect. */
  #timer: { readonly ms: number; readonly timeout: Timer } | undefined;
  #awaitsHead = false;
  #readsLong = false;

  constructor(socket: Socket, owner: ConnectionOwner, loop: EventLoop, signIn: SignIn | undefined) {
    this.openedAt = loop.now();
    this.releasedAt = this.openedAt;
    this.signIn = signIn;
    this.#socket = socket;
    this.#owner = owner;
    this.#loop = loop;
    const stopReading = readIntoSharedBuffer(socket, (inbox, length) =>
      this.#received(inbox.subarray(0, length)),
    );
    const lost = (error: Error) => this.#lost(error);
    const ended = () => this.#ended();
    const closed = () => this.#lost(undefined);
    socket.on('error', lost).on('end', ended).on('close', closed);
    const restoreWrites = surviveFailedWrites(socket, (error) => {
      this.#writeError ??= error;
      this.#persists = false;
      this.#stopUpload?.();
    });
    this.#detach = () => {
      stopReading();
      restoreWrites();
      socket.off('error', lost).off('end', ended).off('close', closed);
    };
    socket.resume();
  }

  get isClosed(): boolean {
    return this.#socket.destroyed;
  }

  send(call: PendingCall, { head, length, persists }: Serialized): void {
    const { method, body, upgrade, headersTimeout, isForStore = false } = call.request;
    const socket = this.#socket;
    this.readLong(isForStore);
    this.#call = call;
    this.#parser = new ResponseParser(method === 'HEAD', this, upgrade);
    this.#requests += 1;
    this.#sentAt = this.#loop.now();
    this.#persists = persists;
    this.#awaitHead(headersTimeout);
    call.connection = this;
    socket.ref().write(head, 'latin1');
    call.request.attendance?.sent();
    // A busy thread has also been late for the new connection, which is not the origin's fault.
    call.request.stopwatch?.charge();
    if (!body) return;
    let isWriting = true;
    const stop = writeBody(socket, body, length, {
      progressed: () => this.#timer?.timeout.refresh(),
      finished: () => {
        isWriting = false;
        this.#stopUpload = undefined;
        this.#timer?.timeout.refresh();
        if (!this.#heldEnd) return;
        this.end(this.#heldEnd);
        this.#release();
      },
      failed: (error) => this.destroy(error),
    });
    if (isWriting) this.#stopUpload = stop;
  }

  head(head: ParsedResponseHead): void {
    const { protocol } = head;
    if (protocol !== undefined && this.#call) this.#call.tunnel = { socket: this.#socket, protocol };
    else if (head.status === 408 && this.#isFarewell(head)) this.destroy(undefined, true);
    else if (head.status >= 200) {
      this.#refusesUpload = head.status >= 300 && !!this.#call?.request.body;
      this.#awaitsHead = false;
      this.#isChallenged =
        this.signIn !== undefined &&
        head.status === 401 &&
        hasConnectionToken(head.fields, 'www-authenticate');
      this.#persists &&= head.persists && (this.signIn?.lasts !== false || this.#isChallenged);
      this.statedIdleMs = head.idleMs;
    }
    this.#call?.head(head, this.#loop.now() - this.#sentAt);
  }

  data(piece: Buffer): void {
    this.#call?.data(piece);
  }

  end(trailers: readonly string[]): void {
    const call = this.#call;
    this.#parser = undefined;
    this.#heldEnd = this.#isChallenged && this.#persists && this.#stopUpload ? trailers : undefined;
    if (this.#heldEnd) return;
    this.#call = undefined;
    // The origin has answered without reading all of the request.
    if (this.#stopUpload) call?.request.body?.destroy();
    this.#persists &&= !this.#stopUpload;
    call?.end(trailers);
  }

  readLong(isLong: boolean): void {
    if (isLong !== this.#readsLong) useLongReads(this.#socket, isLong);
    this.#readsLong = isLong;
  }

  pause(): void {
    this.#socket.pause();
  }

  /** Continues after a reader that was behind has caught up. */
  resume(): void {
    this.#socket.resume();
  }

  /** Closes the connection. Its request fails with `error`. */
  destroy(error?: unknown, isReuseFailure = false): void {
    this.#persists = false;
    if (this.#heldEnd) this.end(this.#heldEnd);
    const call = this.#call;
    this.#call = undefined;
    this.#parser = undefined;
    this.#stopUpload?.();
    this.#loop.cancel(this.#timer?.timeout);
    this.#socket.destroy();
    this.#owner.closed(this);
    call?.fail(error ?? terminated(), isReuseFailure);
  }

  /** The next read of any connection overwrites `bytes`. */
  #received(bytes: Buffer): void {
    const call = this.#call;
    let used = 0;
    this.#owner.heard(this);
    try {
      used = this.#parser?.push(bytes) ?? 0;
    } catch (error) {
      // On a reused connection, allow a retry: bytes that begin no response are the late end of the previous one.
      this.destroy(error, this.#isUnansweredReuse);
    }
    // Do not reuse the connection after extra bytes, which another client would get as its response.
    if (used < bytes.length) this.#persists = false;
    if (call?.tunnel) this.#handOver(Buffer.from(bytes.subarray(used)));
    else if (!this.#call) this.#release();
    call?.parsed();
  }

  /** Gives the socket to a tunnel, with the bytes that have followed the head. */
  #handOver(early: Buffer): void {
    const socket = this.#socket;
    this.#loop.cancel(this.#timer?.timeout);
    this.#owner.closed(this);
    this.#detach();
    socket
      .on('error', () => socket.destroy())
      .pause()
      .unshift(early);
  }

  #release(): void {
    if (!this.#persists || this.isClosed) this.destroy();
    else {
      this.releasedAt = this.#loop.now();
      this.#socket.unref().resume();
      this.#owner.released(this);
    }
  }

  get #isUnansweredReuse(): boolean {
    return this.#requests > 1 && this.#parser?.hasBegun === false;
  }

  /** Whether a 408 may have ended an idle connection, while a request that can be repeated was on its way. */
  #isFarewell({ persists, fields }: ParsedResponseHead): boolean {
    const staysOpen = persists && fields.includes('connection');
    const mayCross = this.#requests > 1 && this.#loop.now() - this.#sentAt < CROSSING_MS;
    return !staysOpen && mayCross && this.#call !== undefined && mayRepeat(this.#call.request);
  }

  #ended(): void {
    const canWrite = !this.#writeError && this.#socket.writableLength === 0;
    if (!this.#parser?.endsWithConnection || !canWrite) this.#lost(undefined);
    // Node reports a reset as an orderly end if it arrives together with data. An empty write reveals it.
    else this.#socket.write('', () => this.#lost(undefined));
  }

  #lost(failure: NodeJS.ErrnoException | undefined): void {
    const error: typeof failure = failure ?? (isReset(this.#writeError) ? this.#writeError : undefined);
    // A body without a length is complete only after an orderly close (RFC 9112 §8).
    if (!error || (this.#refusesUpload && isReset(error))) this.#parser?.close();
    const isClosedByPeer = !error || CLOSED.has(error.code ?? '');
    this.destroy(error, isClosedByPeer && this.#isUnansweredReuse);
  }

  #awaitHead(ms: number): void {
    this.#awaitsHead = true;
    if (this.#timer?.ms === ms) this.#timer.timeout.refresh();
    else {
      this.#loop.cancel(this.#timer?.timeout);
      this.#timer = { ms, timeout: this.#loop.timer(ms, this.#timedOut).unref() };
    }
  }

  readonly #timedOut = (): void => {
    // A pause in the client's upload is not the origin's fault. Its next piece starts the timer again.
    const awaitsClient = this.#stopUpload && !this.#socket.writableNeedDrain && !this.#writeError;
    if (!this.#awaitsHead || awaitsClient) return;
    const proxyStatus = 'http_response_timeout';
    this.destroy(new PresageError('ORIGIN_TIMEOUT', `${proxyStatus}: no response in time`, { proxyStatus }));
  };
}

function terminated(): PresageError {
  const proxyStatus = 'connection_terminated';
  return new PresageError('ORIGIN_UNREACHABLE', `${proxyStatus}: other side closed`, { proxyStatus });
}
