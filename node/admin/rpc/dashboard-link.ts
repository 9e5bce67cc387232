import { PresageError } from '../../../protocol/core/errors.ts';
import { openToken, READ_TOKEN_FILE, TOKEN_FILE } from './auth.ts';
import { rpcClient } from './client.ts';

/**
 * Returns the URL of the dashboard. The token is in the fragment, because browsers do not send it to any server.
 * Throws `RPC_UNREACHABLE` if no daemon runs, or `CONFIG_INVALID` if it has no loopback port.
 */
export async function dashboardLink(dataDir: string, isReadOnly = false): Promise<string> {
  const { addresses } = await rpcClient(dataDir).call('status', {});
  const url = addresses.rpc.find((address) => address.startsWith('http://'));
  if (url === undefined) {
    throw new PresageError(
      'CONFIG_INVALID',
      'rpc.listen is not set: restart the daemon with --rpc 127.0.0.1:9090',
      { key: 'rpc.listen' },
    );
  }
  return `${url}/#token=${await openToken(dataDir, isReadOnly ? READ_TOKEN_FILE : TOKEN_FILE)}`;
}
