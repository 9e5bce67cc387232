import type { Socket } from 'node:net';
import { TLS_WRITE_BYTES_MAX } from '../messages/write-buffers.ts';

type Done = (error?: Error | null) => void;

/**
 * Splits the long writes of a TLS connection. Node keeps the buffers of its longest writes for as long as it is open, so
 * each idle client would hold half a megabyte after one large image.
 */
export function keepWritesShort(socket: Socket): void {
  const write = socket._write.bind(socket);
  const writeTogether = socket._writev?.bind(socket);
  socket._write = (bytes: Buffer | string, encoding, done: Done) => {
    if (bytes.length <= TLS_WRITE_BYTES_MAX || typeof bytes === 'string') return write(bytes, encoding, done);
    write(bytes.subarray(0, TLS_WRITE_BYTES_MAX), encoding, (error) =>
      error ? done(error) : socket._write(bytes.subarray(TLS_WRITE_BYTES_MAX), encoding, done),
    );
  };
  socket._writev = (pieces, done: Done) => {
    const [first, ...rest] = pieces;
    const length = pieces.reduce((sum, { chunk }) => sum + chunk.length, 0);
    if (!first || length <= TLS_WRITE_BYTES_MAX) return writeTogether?.(pieces, done);
    socket._write(first.chunk, first.encoding, (error) =>
      error || rest.length === 0 ? done(error) : socket._writev?.(rest, done),
    );
  };
}
