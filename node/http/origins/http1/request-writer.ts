import type { Socket } from 'node:net';
import type { Readable } from 'node:stream';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { fieldLines } from '../../messages/head-text.ts';
import type { OriginCall } from '../../messages/origin-call.ts';
import { upgradeFields } from '../../messages/upgrade.ts';

/** Methods whose requests state a length even without a body (RFC 9110 §8.6). */
const WITH_CONTENT = new Set(['POST', 'PUT', 'PATCH', 'QUERY', 'PROPFIND', 'PROPPATCH']);
const REQUEST_LINE = /^[\w!#$%&'*+.^`|~-]+ [\x21-\x7e\x80-\xff]+$/;

/** A request that is ready to be written. */
export interface Serialized {
  readonly head: string;
  /** Length of the body; `undefined` if it is chunked. */
  readonly length: number | undefined;
  /** Whether the connection may serve another request afterwards. */
  readonly persists: boolean;
}

/** Serializes the head of a request, with exactly one statement of its length. Throws if it has invalid characters. */
export function serialize(
  { method, path, headers, body, upgrade, signIn }: OriginCall,
  mayPersist: boolean,
): Serialized {
  const line = `${method} ${path}`;
  if (!REQUEST_LINE.test(line)) throw new TypeError('invalid method or path');
  const at = headers.findIndex((text, index) => index % 2 === 0 && text === 'content-length');
  const stated = at < 0 ? undefined : Number(headers[at + 1]);
  const length = body ? stated : 0;
  if (length !== undefined && !(Number.isSafeInteger(length) && length >= 0))
    throw new TypeError('invalid Content-Length');
  const hasContent = WITH_CONTENT.has(method);
  let framing = '';
  if (length === undefined) framing = 'transfer-encoding: chunked\r\n';
  else if (length > 0 || hasContent) framing = `content-length: ${length}\r\n`;
  // Close the connection after HEAD, which a server may answer with a body, and after an unexpected body, which it may
  // take for the next request. A sign-in keeps it: it needs it, and no other client would suffer.
  const isPlain = (method !== 'HEAD' || signIn !== undefined) && (length === 0 || hasContent);
  // Also close after Expect. If a server refuses an upload that is sent anyway, it may read it as the next request.
  const expects = length !== 0 && headers.includes('expect');
  const persists = mayPersist && !expects && (isPlain || signIn?.lasts === true);
  const fields = fieldLines(at < 0 ? headers : headers.toSpliced(at, 2));
  const connection = upgrade
    ? fieldLines(upgradeFields(upgrade.join(', ')))
    : `connection: ${persists ? 'keep-alive' : 'close'}\r\n`;
  return {
    head: `${line} HTTP/1.1\r\n${fields}${connection}${framing}\r\n`,
    length,
    persists,
  };
}

/** Is told how the writing of a body goes. */
export interface UploadWatcher {
  progressed(): void;
  finished(): void;
  failed(error: unknown): void;
}

/** Writes a body at the pace of the socket. Returns a function that stops this. */
export function writeBody(
  socket: Socket,
  body: Readable,
  length: number | undefined,
  watcher: UploadWatcher,
): () => void {
  let written = 0;
  const wrongLength = () =>
    watcher.failed(new PresageError('HTTP_MALFORMED', 'the body differs from Content-Length'));
  const write = (piece: Buffer) => {
    written += piece.length;
    if (written > (length ?? written)) return wrongLength();
    // An empty chunk would end the body.
    if (piece.length === 0) return;
    socket.cork();
    if (length === undefined) socket.write(`${piece.length.toString(16)}\r\n`, 'latin1');
    socket.write(piece);
    if (length === undefined) socket.write('\r\n', 'latin1');
    socket.uncork();
    if (socket.writableNeedDrain) body.pause();
    watcher.progressed();
    // End at the stated length, because the response may come before the stream reports its end.
    if (written === length) end();
  };
  const end = () => {
    stop();
    if (written < (length ?? written)) return wrongLength();
    if (length === undefined) socket.write('0\r\n\r\n', 'latin1');
    body.resume();
    watcher.finished();
  };
  const resume = () => {
    watcher.progressed();
    body.resume();
  };
  const cut = () => watcher.failed(body.errored ?? new PresageError('CANCELLED', 'the body was cut off'));
  const stop = () => {
    body.off('data', write).off('end', end).off('close', cut);
    socket.off('drain', resume);
  };
  socket.on('drain', resume);
  body.on('data', write).on('end', end).on('close', cut).resume();
  if (body.readableEnded) end();
  else if (body.destroyed) cut();
  return stop;
}
