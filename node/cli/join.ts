import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { accessSync, constants, existsSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import type { Command } from 'commander';
import { stringify } from 'smol-toml';
import {
  type ApprovedToken,
  isApprovedToken,
  openApprovedToken,
} from '../../protocol/cluster/joining/approved-token.ts';
import { checkExpiry, openToken, type Token } from '../../protocol/cluster/joining/invitation.ts';
import { signRequest } from '../../protocol/cluster/joining/request.ts';
import { renews } from '../../protocol/cluster/membership/certificate.ts';
import { popIdOf } from '../../protocol/cluster/membership/pop-key.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { type Membership, writePrivate } from '../cluster/files.ts';
import { type Config, loadConfig } from '../config/config.ts';
import { CONFIG_FILE, MEMBERSHIP_FOLDER, meansService, SERVICE, serviceDataDir } from '../config/implied.ts';
import { bootstrapOf, filesOf, saveSettings } from '../p2p/joining/enrollment.ts';
import { peerAddress } from '../p2p/joining/invitations.ts';
import { FILES, filesIn, PopDirectory } from '../p2p/joining/pop-directory.ts';
import { readToken } from '../p2p/joining/token-input.ts';
import { type CommandIo, jsonText, printable } from '../platform/terminal.ts';
import {
  changesOf,
  printCertificate,
  type ServiceOptions,
  several,
  withService,
} from './certificate-options.ts';
import { duration } from './daemon-options.ts';

interface JoinOptions extends ServiceOptions {
  readonly name?: string;
  readonly dir?: string;
  readonly dataDir?: string;
  readonly listen?: readonly string[];
  readonly transfer?: string;
  readonly timeout?: number;
  readonly force?: boolean;
  readonly json?: boolean;
}

/** Defines `presage join`. */
export function joinCommand(command: Command, io: CommandIo): void {
  command
    .description(
      'Do the first half of `start --join`: write the key and the documents of this PoP. A token for a name needs nothing ' +
        'else. With another token, request a certificate, and wait for `presage keys approve`; without --address, request the address from ' +
        'which this machine reaches the cluster. The same token again changes nothing, and a new one renews the certificate.',
    )
    .argument('<TOKEN>', 'Token from `presage invite` or `presage keys invite`; - for standard input')
    .option('--name <NAME>', 'Name of the PoP, unique in the cluster [the host name]');
  withService(command)
    .option(
      '--dir <DIR>',
      'Directory for presage.toml, the key and the documents [those of the service, or .]. A PoP that has joined keeps its places',
    )
    .option('--data-dir <DIR>', 'Data directory of the daemon [that of the service, or DIR/.presage]')
    .option(
      '--listen <HOST[:PORT]>',
      'Address for other PoPs (p2p.listen). May be repeated',
      several(peerAddress),
    )
    .option('--transfer <HOST:PORT>', 'Address from which other PoPs replicate content (p2p.transfer)')
    .option('--timeout <DURATION>', 'Maximum wait [until the token expires]', duration)
    .option('--force', 'Leave another cluster, or take the key in the token instead of the existing one')
    .option('--json', 'Print the result as JSON')
    .action(async (text: string, options: JoinOptions) => {
      await run(text === '-' ? await readToken(io) : text, options, io);
    });
}

interface Joined {
  readonly membership: Membership;
  /** False if the directory had the result of this token already. */
  readonly isNew: boolean;
}

async function run(text: string, options: JoinOptions, io: CommandIo): Promise<void> {
  const { region, listen, transfer, force = false } = options;
  const token = isApprovedToken(text) ? openApprovedToken(text) : openToken(text);
  const { config, pop, files, isService } = findPlace(options, io);
  const directory = new PopDirectory(files, token.cluster, force);
  const current = await directory.certificate();
  // Reports invalid options before the token is used, and provides the defaults of the daemon.
  const settings = loadConfig({ flags: { name: options.name ?? current?.name, region, listen, transfer } });
  const { membership, isNew } =
    'grant' in token
      ? await joinApproved(token, directory, { ...options, dataDir: pop.dataDir })
      : await joinOnRequest(token, directory, settings, options, io);
  const certificate = membership.own;
  const previous =
    current?.pop === certificate.pop && current.name === certificate.name ? current : undefined;

  const bootstrap = bootstrapOf(membership, 'grant' in token ? token : token.invitation);
  const p2p = { ...(listen && { listen }), ...(transfer && { transfer }) };
  const wasMember = pop.cluster.certificate !== undefined;
  const isInDataDir = dirname(files.certificate) === join(pop.dataDir, MEMBERSHIP_FOLDER);
  if (isInDataDir && (isNew || !wasMember)) await saveSettings(pop, bootstrap, { p2p });
  // Scripts start the PoP with `--config presage.toml`, which must name the files whatever its data directory then is.
  const near = (path: string) =>
    path.startsWith(join(dirname(config), '/')) ? relative(dirname(config), path) : path;
  const cluster = Object.fromEntries(Object.entries(files).map(([key, path]) => [key, near(path)]));
  const toml = stringify({
    dataDir: near(pop.dataDir),
    ...(!isService && { cluster: { ...cluster, autoListen: 'on' }, p2p: { bootstrap, ...p2p } }),
  });
  const hasConfig = existsSync(config);
  if (!hasConfig && !wasMember) await writePrivate(config, toml);
  else if (!wasMember && !isInDataDir && !previous)
    io.stderr.write(`${config} exists and was not changed. It needs these settings:\n\n${toml}\n`);

  const changed = isNew || (!hasConfig && !wasMember);
  let next = `Joined. Next, run: presage start ${isService ? '--service' : `--config ${config}`}`;
  if (previous && (hasConfig || wasMember))
    next = isNew ? 'Renewed. Restart the PoP.' : 'Joined already; nothing was changed.';
  const result = {
    ...certificate,
    changed,
    changes: changesOf({ certificate, previous }),
    config: existsSync(config) ? config : join(pop.dataDir, MEMBERSHIP_FOLDER, CONFIG_FILE),
  };
  io.stdout.write(
    `${options.json ? jsonText(result) : `${printCertificate({ certificate, previous })}\n\n${next}`}\n`,
  );
}

/** Returns the configuration file of the PoP that joins, the settings that `start` would have now, and its files. */
function findPlace(options: JoinOptions, io: CommandIo) {
  const given = resolve(io.cwd, options.dir ?? '.');
  const has = (name: string) => existsSync(join(given, name));
  const isChosen = options.dir || has(CONFIG_FILE) || has(FILES.key) || given === dirname(SERVICE.file);
  const isService = !isChosen && meansService(options, io) && isWritable(dirname(SERVICE.file));
  const config = isService ? SERVICE.file : join(given, CONFIG_FILE);
  const hasConfig = existsSync(config);
  const named = options.dataDir ?? (io.env.PRESAGE_DATA_DIR || undefined);
  const dataDir = named ?? (isService && !hasConfig ? serviceDataDir() : undefined);
  const sources = {
    // An https listener is valid only once there is a charter.
    flags: { 'data-dir': dataDir && resolve(io.cwd, dataDir), http: 'off' },
    cwd: config === SERVICE.file ? SERVICE.dataDir : given,
  };
  let pop = loadConfig(sources);
  try {
    if (hasConfig) pop = loadConfig({ ...sources, file: config });
  } catch (error) {
    if (isService) throw error;
    io.stderr.write(`warning: ${printable(coded(error).message)}\n`);
  }
  // Scripts expect the files in --dir, where they also outlast the data directory.
  const files = isService || pop.cluster.certificate ? filesOf(pop) : filesIn(given);
  return { config, pop, files, isService };
}

function isWritable(path: string): boolean {
  try {
    accessSync(path, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

async function joinApproved(
  token: ApprovedToken,
  directory: PopDirectory,
  options: JoinOptions & { readonly dataDir: string },
): Promise<Joined> {
  const { own } = token;
  const approved = { ...own, ...own.ports, address: [...own.addressesV4, ...own.addressesV6].sort() };
  const given = { ...options, address: options.address?.toSorted() };
  for (const option of ['name', 'region', 'address', 'http', 'https', 'dns'] as const) {
    const [wanted, fixed] = [given[option], String(approved[option])];
    if (wanted === undefined || String(wanted) === fixed) continue;
    const remedy = 'Omit the option, or get a token with this value from `presage keys invite`.';
    throw new PresageError(
      'JOIN_TOKEN',
      `--${option} ${wanted}: the token is approved for ${fixed || 'none'}`,
      { remedy },
    );
  }
  const membership = await directory.membership();
  if (membership?.own.pop === own.pop && !renews(own, membership.own)) return { membership, isNew: false };
  return { membership: await directory.redeem(token, options.dataDir), isNew: true };
}

async function joinOnRequest(
  token: Token,
  directory: PopDirectory,
  settings: Config,
  options: JoinOptions,
  io: CommandIo,
): Promise<Joined> {
  const { invitation } = token;
  const { timeout: timeoutMs = Number.POSITIVE_INFINITY } = options;
  const report = (line: string) => void io.stderr.write(`${printable(line)}\n`);
  const name = settings.name.toLowerCase();
  const before = await directory.membership();
  if (before?.own.name === name && (await directory.hasUsed(invitation)))
    return { membership: before, isNew: false };
  checkExpiry(invitation, Date.now());
  const [key, current] = [await directory.obtainKey(), await directory.certificate()];
  const isRenewal = current?.pop === popIdOf(key) && current.name === name;
  const addresses = options.address ?? (isRenewal ? undefined : await sourceAddress(invitation.bootstrap));
  const request = signRequest({ ...options, name, addresses }, key, token);
  report(`Joining ${token.cluster.name} as ${name}, with the peer id ${popIdOf(key)}.`);
  report(`On the operator's machine, run: presage keys approve ${name}`);

  // Imported on demand, because libp2p loads slowly.
  const { requestGrant } = await import('../p2p/joining/applicant.ts');
  const grant = await requestGrant({ token, key, request, listen: settings.p2p.listen, timeoutMs, report });
  const membership = await directory.install(grant);
  await directory.markUsed(invitation);
  return { membership, isNew: true };
}

/** Returns the local address of the route to the first multiaddr that has one. Sends no packet. */
export async function sourceAddress(targets: readonly string[]): Promise<string[]> {
  for (const target of targets) {
    const [, protocol, host, , port] = target.split('/');
    const socket = createSocket(protocol?.endsWith('6') ? 'udp6' : 'udp4');
    try {
      socket.connect(Number(port), host);
      await once(socket, 'connect');
      return [socket.address().address];
    } catch {
      // The next address may have a route.
    } finally {
      socket.close();
    }
  }
  return [];
}
