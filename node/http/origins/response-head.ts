import { subscribe } from 'node:diagnostics_channel';
import type { Socket } from 'node:net';
import type { buildConnector, DiagnosticsChannel } from 'undici';
import { FIELDS_BYTES_MAX } from '../../../protocol/wire/http-metadata.ts';
import type { OriginDialer } from './dialer.ts';

/** Codes with which a connection fails when the other side has closed it. */
const CLOSED = new Set(['UND_ERR_SOCKET', 'ECONNRESET', 'EPIPE', 'ECONNABORTED', 'ETIMEDOUT']);
/** A final head without its empty line, in which nothing needs to be corrected. */
const USUAL_HEAD = /^HTTP\/1\.[01] [2-9][^\r\n]*\r\n(?:[^\s:]+:[^\r\n]*\r\n)*$/;
const HEAD_END = Buffer.from('\r\n\r\n');

/**
 * Corrects the heads of an origin's responses as RFC 9112 asks of a proxy: line ends without CR (§2.2), blanks before a
 * colon (§5.1) and folded lines (§5.2). Also removes `100 Continue`, at which undici would close the connection. Bodies
 * pass unchanged, and undici's strict parser still decides on framing.
 */
export class HeadRepair {
  /** The part of a head that has arrived; undefined while no head is expected. */
  #head: string | undefined;

  /** Whether the final head of the last response has arrived. */
  get isComplete(): boolean {
    return this.#head === undefined;
  }

  /** Call it when a request is sent. Without pipelining, the next bytes then begin a head. */
  expect(): void {
    this.#head = '';
  }

  /** Returns the bytes for the parser. Holds back an incomplete head. */
  take(chunk: Buffer): Buffer {
    if (this.#head === undefined) return chunk;
    if (this.#head === '' && USUAL_HEAD.test(chunk.toString('latin1', 0, chunk.indexOf(HEAD_END) + 2))) {
      this.#head = undefined;
      return chunk;
    }
    let rest = this.#head + chunk.toString('latin1');
    let heads = '';
    this.#head = undefined;
    // The parser rejects anything else.
    while (rest.startsWith('HTTP/'.slice(0, rest.length))) {
      const end = /\r?\n\r?\n/.exec(rest);
      if (!end) {
        if (rest.length <= FIELDS_BYTES_MAX) [this.#head, rest] = [rest, ''];
        break;
      }
      const status = rest.slice('HTTP/1.1 '.length, 'HTTP/1.1 200'.length);
      if (status !== '100') heads += repaired(rest.slice(0, end.index));
      rest = rest.slice(end.index + end[0].length);
      if (!status.startsWith('1')) break;
    }
    return Buffer.from(heads + rest, 'latin1');
  }
}

const repaired = (head: string): string =>
  `${head
    .replace(/\r?\n[ \t]+/g, ' ')
    .replace(/(\n[^\s:]+)[ \t]+:/g, '$1:')
    .replace(/\r?\n/g, '\r\n')}\r\n\r\n`;

/** The state of a connection. `isAnswered` is whether its last request has received a byte. */
const states = new WeakMap<Socket, { readonly repair: HeadRepair; requests: number; isAnswered: boolean }>();
subscribe('undici:client:sendHeaders', (message) => {
  const state = states.get((message as DiagnosticsChannel.ClientSendHeadersMessage).socket);
  if (!state) return;
  state.repair.expect();
  state.requests += 1;
  state.isAnswered = false;
});

const reuseFailures = new WeakSet<Error>();

/** Whether the origin closed a connection that had served a request, before it sent a byte for the next one. */
export const failedOnReuse = (error: unknown): boolean => error instanceof Error && reuseFailures.has(error);

/**
 * Returns a connector for undici whose connections pass through a `HeadRepair`. It offers only HTTP/1.1: over HTTP/2,
 * undici would count a pause in an upload against the origin. It also hides the version, so a body without a length
 * could not be told from one that only the end of the connection delimits.
 */
export const repairingConnector =
  (dialer: OriginDialer): buildConnector.connector =>
  (_options, callback) =>
    void dialer.dial('http/1.1').then(
      (socket) => callback(null, attach(socket)),
      (error) => callback(error, null),
    );

/** Filters the input of the socket itself, because undici needs a real socket and has no hook before its parser. */
function attach(socket: Socket): Socket {
  const state = { repair: new HeadRepair(), requests: 0, isAnswered: false };
  const push = socket.push.bind(socket);
  socket.push = (chunk: Buffer | null) => {
    state.isAnswered ||= chunk !== null;
    return push(chunk && state.repair.take(chunk));
  };
  states.set(socket, state);
  return socket.on('error', (error: NodeJS.ErrnoException) => {
    // Once undici has parsed a head, the error can only reach its body, or a request that is not sent yet.
    const isReused = state.isAnswered
      ? state.repair.isComplete && socket.readableLength === 0
      : state.requests > 1;
    if (isReused && CLOSED.has(error.code ?? '')) reuseFailures.add(error);
  });
}
