import { lstat, unlink } from 'node:fs/promises';
import { createConnection } from 'node:net';
import { type ErrorCode, PresageError } from '../../protocol/core/errors.ts';

/** Time for a running daemon to accept a connection, ms. */
const PROBE_MS = 1000;

/**
 * Removes the socket of a daemon that was killed. Throws `code` if a daemon accepts connections on it, or if the
 * path is not a socket.
 */
export async function clearSocket(path: string, code: ErrorCode): Promise<void> {
  const found = await lstat(path).catch(() => undefined);
  if (!found) return;
  if (!found.isSocket()) throw new PresageError(code, `${path} is not a socket: move the file away`);
  if (await isListening(path)) throw new PresageError(code, `another daemon listens on ${path}`);
  await unlink(path).catch(() => undefined);
}

function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = createConnection(path);
    const done = (alive: boolean) => {
      probe.destroy();
      resolve(alive);
    };
    probe.setTimeout(PROBE_MS, () => done(true));
    probe.once('connect', () => done(true));
    probe.once('error', () => done(false));
  });
}
