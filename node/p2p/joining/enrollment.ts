import { isIP } from 'node:net';
import { join, resolve } from 'node:path';
import { text as readAll } from 'node:stream/consumers';
import { stringify } from 'smol-toml';
import {
  type ApprovedToken,
  isApprovedToken,
  openApprovedToken,
} from '../../../protocol/cluster/joining/approved-token.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { exists, readCertificate, readText, writePrivate } from '../../cluster/files.ts';
import { STANDALONE_KEY } from '../../cluster/identity.ts';
import { isWildcard } from '../../cluster/standalone.ts';
import type { Config } from '../../config/config.ts';
import { CONFIG_FILE, isOwnAddress, MEMBERSHIP_FOLDER } from '../../config/implied.ts';
import { endpointOf } from '../../config/transfer.ts';
import type { CommandIo } from '../../platform/terminal.ts';
import { PopDirectory, settingsFor } from './pop-directory.ts';

/** Does the work of `start --join`. `given` is a token, its file, or `-` for stdin. A PoP that has joined needs neither again. */
export async function joinAtStart(
  given: string,
  config: Config,
  { cwd, stdin }: Pick<CommandIo, 'cwd' | 'stdin'>,
): Promise<void> {
  const { certificate } = config.cluster;
  const isText = /^presage\d_/.test(given);
  const isFile = !isText && given !== '-';
  if (certificate && isFile && !(await exists(resolve(cwd, given)))) return;
  const text = isText ? given : await (isFile ? readText(resolve(cwd, given), '--join') : readAll(stdin));
  if (certificate && text.trim() === '') return;
  if (!isApprovedToken(text)) {
    const remedy = 'Get one with `presage invite NAME@IP`. For a token without a name, use `presage join`.';
    throw new PresageError('JOIN_TOKEN', '--join: expected a token for a name', { remedy });
  }
  const token = openApprovedToken(text);
  if (!certificate) return enroll(token, config);
  const own = await readCertificate(certificate);
  if (own.pop === token.own.pop && own.genesis === token.own.genesis) return;
  throw new PresageError('JOIN_TOKEN', `--join: this PoP has joined as ${own.name} with another token`, {
    remedy: `Omit --join. To become the new ${token.own.name}, start with an empty --data-dir.`,
  });
}

/** Makes a data directory that of a member, from its next start on. The settings come last, and decide that. */
export async function enroll(token: ApprovedToken, { dataDir, p2p }: Config): Promise<void> {
  const folder = join(dataDir, MEMBERSHIP_FOLDER);
  const directory = new PopDirectory(folder, token.cluster, true);
  const wasStandalone = await exists(join(dataDir, STANDALONE_KEY));
  const membership = await directory.redeem(token, dataDir);
  const addresses = [...token.own.addressesV4, ...token.own.addressesV6];
  const [listener] = p2p.listen.map(endpointOf);
  const isBehindNat = listener && isWildcard(listener.host) && !addresses.every(isOwnAddress);
  const announce = isBehindNat
    ? addresses.map((host) => `/ip${isIP(host)}/${host}/tcp/${listener.port}`)
    : undefined;
  const { http, dns, ...settings } = settingsFor(membership, { bootstrap: token.bootstrap, announce });
  // The certificate of the PoP from which the cluster has grown describes the listeners that it has.
  const listeners = wasStandalone && !token.key ? {} : { http, dns };
  await writePrivate(join(folder, CONFIG_FILE), stringify({ ...settings, ...listeners }));
}
