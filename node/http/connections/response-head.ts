import { subscribe } from 'node:diagnostics_channel';
import type { Socket } from 'node:net';
import { buildConnector, type DiagnosticsChannel } from 'undici';
import { FIELDS_BYTES_MAX } from '../../../protocol/wire/http-metadata.ts';

/**
 * Corrects the heads of an origin's responses as RFC 9112 asks of a proxy: line ends without CR (§2.2), blanks before a
 * colon (§5.1) and folded lines (§5.2). Also removes `100 Continue`, at which undici would close the connection. Bodies
 * pass unchanged, and undici's strict parser still decides on framing.
 */
export class HeadRepair {
  /** The part of a head that has arrived; undefined while no head is expected. */
  #head: string | undefined;

  /** Call it when a request is sent. Without pipelining, the next bytes then begin a head. */
  expect(): void {
    this.#head = '';
  }

  /** Returns the bytes for the parser. Holds back an incomplete head. */
  take(chunk: Buffer): Buffer {
    if (this.#head === undefined) return chunk;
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

const repairs = new WeakMap<Socket, HeadRepair>();
subscribe('undici:client:sendHeaders', (message) => {
  repairs.get((message as DiagnosticsChannel.ClientSendHeadersMessage).socket)?.expect();
});

/** Returns a connector for undici whose HTTP/1.1 connections pass through a `HeadRepair`. */
export function repairingConnector(timeoutMs: number): buildConnector.connector {
  // Over HTTP/2, undici would count a pause in an upload against the origin. It also hides the version, so a body without
  // a length could not be told from one that only the end of the connection delimits.
  const connect = buildConnector({ timeout: timeoutMs, allowH2: false });
  return (options, callback) =>
    connect(options, (...result) => {
      const [, socket] = result;
      if (socket) attach(socket);
      callback(...result);
    });
}

/** Filters the input of the socket itself, because undici needs a real socket and has no hook before its parser. */
function attach(socket: Socket): void {
  const repair = new HeadRepair();
  const push = socket.push.bind(socket);
  socket.push = (chunk: Buffer | null) => push(chunk && repair.take(chunk));
  repairs.set(socket, repair);
}
