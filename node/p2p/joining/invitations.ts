import { generateKeyPairSync } from 'node:crypto';
import { readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import { type ApprovedToken, openApprovedToken } from '../../../protocol/cluster/joining/approved-token.ts';
import {
  BOOTSTRAP_MAX,
  type Invitation,
  issueToken,
  openInvitation,
  openToken,
} from '../../../protocol/cluster/joining/invitation.ts';
import type { JoinRequest } from '../../../protocol/cluster/joining/request.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { exists, readDocument, toPem, writePrivate } from '../../cluster/files.ts';
import {
  CHARTER_FILE,
  FOUNDERS_FILE,
  issuedCertificates,
  type OperatorFiles,
  revocationsOf,
} from '../../cluster/issue.ts';
import { KINDS } from '../../config/kinds.ts';
import { parseEndpoint } from '../../config/units.ts';

/**
 * The operator's record of tokens. `ID.pem` has the invitation, without the token's secret; deleting the file cancels
 * the token. `ID.used` has the id of the only PoP that the token is valid for from then on.
 */
const DIRECTORY = 'invitations';
/** The tokens that are approved in advance, by the names of their PoPs. */
export const TOKENS_DIRECTORY = 'tokens';
const DEFAULT_PORT = 7400;

const pathOf = ({ directory }: OperatorFiles, { id }: Invitation, extension: 'pem' | 'used') =>
  join(directory, DIRECTORY, `${id.slice(0, 16)}.${extension}`);

/** Creates a token for one machine. Throws `CONFIG_INVALID`. */
export async function invite(
  operator: OperatorFiles,
  options: { readonly bootstrap?: readonly string[] | undefined; readonly expiry: number },
): Promise<{ token: string; invitation: Invitation; path: string }> {
  await requireCharter(operator);
  const bootstrap = await chooseBootstrap(operator, options.bootstrap);
  const founding = !(await exists(join(operator.directory, FOUNDERS_FILE)));
  const { privateKey } = generateKeyPairSync('ed25519');
  const token = issueToken({ expiry: options.expiry, bootstrap, founding }, privateKey, operator);
  const { invitation, signed } = openToken(token);
  const path = pathOf(operator, invitation, 'pem');
  await writePrivate(path, toPem('INVITATION', signed));
  return { token, invitation, path };
}

/** Throws `CONFIG_INVALID` unless a charter is signed. */
export async function requireCharter({ directory }: OperatorFiles): Promise<void> {
  if (await exists(join(directory, CHARTER_FILE))) return;
  throw new PresageError('CONFIG_INVALID', `${CHARTER_FILE} is missing: run \`presage keys charter\` first`);
}

/** Returns the invitations that were not cancelled, the one that expires last first. */
export async function readInvitations(operator: OperatorFiles): Promise<Invitation[]> {
  const directory = join(operator.directory, DIRECTORY);
  const names = (await exists(directory)) ? await readdir(directory) : [];
  const found: Invitation[] = [];
  for (const name of names.filter((file) => file.endsWith('.pem'))) {
    found.push(openInvitation(await readDocument('INVITATION', join(directory, name)), operator));
  }
  return found.sort((a, b) => b.expiry - a.expiry);
}

/** Whether an invitation has admitted a machine. */
export const isRedeemed = (operator: OperatorFiles, invitation: Invitation): Promise<boolean> =>
  exists(pathOf(operator, invitation, 'used'));

/** Throws `JOIN_TOKEN` if the token of a request was cancelled, or has admitted another machine. */
export async function checkToken(
  operator: OperatorFiles,
  { invitation, pop, fields }: JoinRequest,
): Promise<void> {
  if (!(await exists(pathOf(operator, invitation, 'pem')))) {
    throw new PresageError('JOIN_TOKEN', `the token of ${fields.name} was cancelled`);
  }
  const used = pathOf(operator, invitation, 'used');
  if ((await exists(used)) && (await readFile(used, 'utf8')) !== pop) {
    throw new PresageError('JOIN_TOKEN', `the token of ${fields.name} has already admitted another machine`);
  }
}

/** Binds the token of a request to its PoP. Of concurrent approvals, only one succeeds. Throws like `checkToken`. */
export async function redeemToken(operator: OperatorFiles, request: JoinRequest): Promise<void> {
  try {
    await writeFile(pathOf(operator, request.invitation, 'used'), request.pop, { flag: 'wx', flush: true });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
  }
  await checkToken(operator, request);
}

/** Converts `HOST`, `HOST:PORT` or a multiaddr to a multiaddr. Throws an `Error` with the expected format. */
export function peerAddress(text: string): string {
  if (text.startsWith('/')) return KINDS.multiaddrs.parse([text], '').join();
  const endpoint = isIP(text)
    ? { host: text, port: DEFAULT_PORT }
    : parseEndpoint(/:\d+$/.test(text) ? text : `${text}:${DEFAULT_PORT}`);
  if (!endpoint) throw new Error('expected HOST, HOST:PORT or a multiaddress');
  const family = isIP(endpoint.host);
  return `/${family === 0 ? 'dns' : `ip${family}`}/${endpoint.host}/tcp/${endpoint.port}`;
}

/** Returns the multiaddrs for a token. `drafted` are certificates that are not saved yet. Throws `CONFIG_INVALID`. */
export async function chooseBootstrap(
  operator: OperatorFiles,
  given: readonly string[] | undefined,
  drafted: readonly Certificate[] = [],
): Promise<readonly string[]> {
  const bootstrap =
    given ?? (await earlierBootstraps(operator))[0] ?? (await certifiedAddresses(operator, drafted));
  if (bootstrap.length > 0 && bootstrap.length <= BOOTSTRAP_MAX) return bootstrap;
  throw new PresageError(
    'CONFIG_INVALID',
    `--bootstrap: name 1 to ${BOOTSTRAP_MAX} running PoPs, or the first machines of a new cluster`,
  );
}

/** Returns the multiaddrs of each invitation, and then those of the last approved token. */
export async function earlierBootstraps(operator: OperatorFiles): Promise<(readonly string[])[]> {
  // Operators may move the tokens away, or keep other files there.
  const approved = await lastApprovedToken(operator).catch(() => undefined);
  return [...(await readInvitations(operator)), ...(approved ? [approved] : [])].map(
    ({ bootstrap }) => bootstrap,
  );
}

async function lastApprovedToken(operator: OperatorFiles): Promise<ApprovedToken | undefined> {
  const directory = join(operator.directory, TOKENS_DIRECTORY);
  const paths = (await readdir(directory)).map((name) => join(directory, name));
  const files = await Promise.all(paths.map(async (path) => ({ path, at: (await stat(path)).mtimeMs })));
  const [last] = files.sort((a, b) => b.at - a.at);
  return last && openApprovedToken(await readFile(last.path, 'utf8'));
}

async function certifiedAddresses(
  operator: OperatorFiles,
  drafted: readonly Certificate[],
): Promise<string[]> {
  const { revoked } = await revocationsOf(operator);
  const hosts = [...(await issuedCertificates(operator)), ...drafted]
    .filter((certificate) => !revoked.some(({ pop }) => pop === certificate.pop))
    .flatMap(({ addressesV4, addressesV6 }) => addressesV4[0] ?? addressesV6[0] ?? []);
  return [...new Set(hosts)].slice(0, 3).map(peerAddress);
}
