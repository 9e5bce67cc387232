import { dirname, join, resolve } from 'node:path';
import { stringify } from 'smol-toml';
import {
  type ApprovedToken,
  isApprovedToken,
  openApprovedToken,
} from '../../../protocol/cluster/joining/approved-token.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { exists, type Membership, readCertificate, readText, writeChanged } from '../../cluster/files.ts';
import { STANDALONE_KEY } from '../../cluster/identity.ts';
import type { Config } from '../../config/config.ts';
import { CONFIG_FILE, MEMBERSHIP_FOLDER } from '../../config/implied.ts';
import { type ListenEntry, printListener } from '../../config/listeners.ts';
import { readToml } from '../../config/toml.ts';
import { isLoopback } from '../../config/units.ts';
import { FILES, filesIn, PopDirectory, type PopFiles } from './pop-directory.ts';
import { readToken, type TokenIo } from './token-input.ts';

// A PoP joins in the same way for `presage join`, for `start --join`, and when it founds a cluster. Its key and documents
// go into the folder `cluster` of its data directory, or into the --dir of `join`. The presage.toml beside them comes last,
// and makes it a member from its next start on. That file has only what the PoP cannot find out again: see
// `implied-settings.ts`.

/** Returns the files that a configuration names, or else those of a PoP that joins with this data directory. */
export function filesOf({ dataDir, cluster: { key, certificate, charter, founders } }: Config): PopFiles {
  if (!key || !certificate || !charter) return filesIn(join(dataDir, MEMBERSHIP_FOLDER));
  return { key, certificate, charter, founders: founders ?? filesIn(dirname(charter)).founders };
}

/** Does the work of `start --join`. */
export async function joinAtStart(given: string, config: Config, io: TokenIo): Promise<void> {
  const token = await tokenToRedeem(given, config, io);
  if (token) await enroll(token, config);
}

/** `given` is a token, its file, or `-` for stdin. A PoP that has joined needs neither again, and gets `undefined`. */
export async function tokenToRedeem(
  given: string,
  config: Config,
  io: TokenIo,
): Promise<ApprovedToken | undefined> {
  const { cwd } = io;
  const { certificate } = config.cluster;
  const isText = /^presage\d_/.test(given);
  const isFile = !isText && given !== '-';
  if (certificate && isFile && !(await exists(resolve(cwd, given)))) return;
  const text = isText ? given : await (isFile ? readText(resolve(cwd, given), '--join') : readToken(io));
  if (certificate && text.trim() === '') return;
  if (!isApprovedToken(text)) {
    const remedy = 'Get one with `presage invite NAME@IP`. For a token without a name, use `presage join`.';
    throw new PresageError('JOIN_TOKEN', '--join: expected a token for a name', { remedy });
  }
  const token = openApprovedToken(text);
  if (!certificate) return token;
  const own = await readCertificate(certificate);
  const isSameKey = own.pop === token.own.pop;
  // The command of a PoP can keep its first token, also after `keys recover` has moved the PoP to a new cluster.
  if (isSameKey && (own.genesis === token.own.genesis || own.notBefore > token.own.notBefore)) return;
  throw new PresageError('JOIN_TOKEN', `--join: this PoP has joined as ${own.name} with another token`, {
    remedy: isSameKey
      ? 'After `presage keys recover`, give the token to `presage join - --force`, and omit --join.'
      : `Omit --join. To become the new ${token.own.name}, start with an empty --data-dir.`,
  });
}

/** Makes a data directory that of a member, from its next start on. */
export async function enroll(token: ApprovedToken, config: Config): Promise<void> {
  const membership = await new PopDirectory(filesOf(config), token.cluster, true).redeem(
    token,
    config.dataDir,
  );
  const isFounder = !token.key && (await exists(join(config.dataDir, STANDALONE_KEY)));
  await saveSettings(config, bootstrapOf(membership, token), isFounder ? localListeners(config) : {});
}

/** Returns the addresses that a PoP dials at its start. With any, the first PoP would not be ready until a second joins. */
export const bootstrapOf = (
  { own, founders }: Membership,
  { bootstrap }: { readonly bootstrap: readonly string[] },
): readonly string[] =>
  founders?.list.every(({ certificate }) => certificate.pop === own.pop) ? [] : bootstrap;

/** Writes the presage.toml of the folder `cluster`. Whatever else an earlier join has written there stays. */
export async function saveSettings(
  { dataDir }: Config,
  bootstrap: readonly string[],
  more: Readonly<Record<string, object>> = {},
): Promise<void> {
  const file = join(dataDir, MEMBERSHIP_FOLDER, CONFIG_FILE);
  const table = (await exists(file)) ? readToml(file).table : { cluster: { ...FILES, autoListen: 'on' } };
  await writeChanged(
    file,
    stringify({ ...table, ...more, p2p: { ...Object(table.p2p), ...more.p2p, bootstrap } }),
  );
}

/** Returns the listeners that only this machine can reach, such as behind nginx. Founding a cluster must not open them. */
function localListeners(config: Config): Record<string, object> {
  const isLocal = (entry: ListenEntry) => 'path' in entry || isLoopback(entry);
  return Object.fromEntries(
    (['http', 'dns'] as const)
      .filter((section) => config[section].listen.every(isLocal))
      .map((section) => [section, { listen: config[section].listen.map(printListener).join() || 'off' }]),
  );
}
