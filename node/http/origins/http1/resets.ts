import type { Socket } from 'node:net';

type Done = (error?: Error | null) => void;

/**
 * Lets a socket be read to its end after a write has failed, and passes the error to `failed`. Node would close it at
 * once, and lose the response with which the origin has refused an upload. Returns a function that undoes this.
 */
export function surviveFailedWrites(socket: Socket, failed: (error: Error) => void): () => void {
  const { _write: write, _writev: writev } = socket;
  const caught =
    (done: Done): Done =>
    (error) => {
      if (error) failed(error);
      done();
    };
  socket._write = (piece, encoding, done) => write.call(socket, piece, encoding, caught(done));
  if (writev) socket._writev = (pieces, done) => writev.call(socket, pieces, caught(done));
  return () => Object.assign(socket, { _write: write, _writev: writev });
}

/** Whether an error stands for a TCP reset that no orderly close has preceded. After one, the code is EPIPE. */
export const isReset = (error: NodeJS.ErrnoException | null | undefined): boolean =>
  error?.code === 'ECONNRESET';
