import type { Socket } from 'node:net';
import { fitsOneWrite } from '../messages/write-buffers.ts';
import { writeBytesOf } from '../messages/write-lengths.ts';

type Done = (error?: Error | null) => void;

/**
 * Splits the long writes of a TLS connection. Node keeps the buffers of its longest writes for as long as it is open, so
 * each idle client would hold half a megabyte after one large image.
 */
export function keepWritesShort(socket: Socket): void {
  const write = socket._write.bind(socket);
  const writeTogether = socket._writev?.bind(socket);
  socket._write = (bytes: Buffer | string, encoding, done: Done) => {
    if (fitsOneWrite(socket, bytes.length) || typeof bytes === 'string') return write(bytes, encoding, done);
    const length = writeBytesOf(socket);
    write(bytes.subarray(0, length), encoding, (error) =>
      error ? done(error) : socket._write(bytes.subarray(length), encoding, done),
    );
  };
  socket._writev = (pieces, done: Done) => {
    const [first, ...rest] = pieces;
    const length = pieces.reduce((sum, { chunk }) => sum + chunk.length, 0);
    if (!first || fitsOneWrite(socket, length)) return writeTogether?.(pieces, done);
    socket._write(first.chunk, first.encoding, (error) =>
      error || rest.length === 0 ? done(error) : socket._writev?.(rest, done),
    );
  };
}
