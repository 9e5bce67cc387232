import { join, relative } from 'node:path';
import { PresageError } from '../../../protocol/core/errors.ts';
import { SOCKET_PATH_BYTES_MAX } from '../../config/listeners.ts';

/** Name of the Unix socket in the data directory. */
export const SOCKET_FILE = 'rpc.sock';

/**
 * Returns the path of the socket in a data directory: absolute, or relative to the current directory if the absolute
 * path is too long for a socket. Throws `CONFIG_INVALID` if both are too long.
 */
export function socketPath(dataDir: string): string {
  const absolute = join(dataDir, SOCKET_FILE);
  for (const path of [absolute, relative(process.cwd(), absolute)]) {
    if (Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX) return path;
  }
  throw new PresageError(
    'CONFIG_INVALID',
    `dataDir = ${JSON.stringify(dataDir)}: the path of the RPC socket exceeds ${SOCKET_PATH_BYTES_MAX} bytes: ` +
      'choose a shorter path, or start the daemon in a directory above it',
    { key: 'dataDir' },
  );
}
