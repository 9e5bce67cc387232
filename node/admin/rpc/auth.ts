import { createHash, randomBytes, timingSafeEqual } from 'node:crypto';
import { chmod, open, readFile, rm } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { PresageError } from '../../../protocol/core/errors.ts';
import { diskError } from '../../storage/blobs/files.ts';

/** File in the data directory that holds the bearer token of the loopback port. */
export const TOKEN_FILE = 'rpc.token';
/** The same for the token that only reads. */
export const READ_TOKEN_FILE = 'rpc.read.token';
const TOKEN_BYTES = 32;

/** Returns the token of a data directory. Creates it first if there is none, readable by its owner only. */
export async function openToken(dataDir: string, name = TOKEN_FILE): Promise<string> {
  const file = join(dataDir, name);
  try {
    const handle = await open(file, 'wx', 0o600);
    try {
      const token = randomBytes(TOKEN_BYTES).toString('base64url');
      await handle.writeFile(`${token}\n`);
      await handle.sync();
      return token;
    } finally {
      await handle.close();
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') {
      // An empty file would make the next start fail too.
      await rm(file, { force: true }).catch(() => undefined);
      throw diskError(error, `cannot write ${file}`);
    }
  }
  await chmod(file, 0o600);
  const token = (await readFile(file, 'utf8')).trim();
  if (token.length < 32) {
    throw new PresageError('CONFIG_INVALID', `${file} contains no token: delete it and restart the daemon`, {
      file,
    });
  }
  return token;
}

/** Whether the request has the token. Compares in constant time. */
export function authorised(request: IncomingMessage, token: string): boolean {
  const [scheme = '', given = ''] = (request.headers.authorization ?? '').split(' ');
  const digest = (text: string) => createHash('sha256').update(text).digest();
  return timingSafeEqual(digest(given), digest(token)) && scheme.toLowerCase() === 'bearer';
}

const LOCAL_NAMES = ['localhost', '127.0.0.1', '[::1]'];

/**
 * Throws `RPC_HOST` if the request may come from a foreign web page: its `Host` is not local (DNS rebinding), or its
 * `Origin` is not this server. `port` is the loopback port, or undefined for the Unix socket, which accepts any `Host`.
 */
export function refuseForeign(request: IncomingMessage, port: number | undefined): void {
  const hosts = port === undefined ? [] : LOCAL_NAMES.map((name) => `${name}:${port}`);
  const { host = '', origin } = request.headers;
  if (port !== undefined && !hosts.includes(host.toLowerCase())) {
    throw new PresageError('RPC_HOST', `Host ${JSON.stringify(host.slice(0, 100))} is not local`);
  }
  if (origin !== undefined && !hosts.some((name) => origin.toLowerCase() === `http://${name}`)) {
    throw new PresageError('RPC_HOST', `Origin ${JSON.stringify(origin.slice(0, 100))} is not this server`);
  }
}
