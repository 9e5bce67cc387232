import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { join, resolve } from 'node:path';
import { text as readAll } from 'node:stream/consumers';
import type { Command } from 'commander';
import { checkExpiry, openToken, type Token } from '../../protocol/joining/invitation.ts';
import { signRequest } from '../../protocol/joining/request.ts';
import { popIdOf } from '../../protocol/membership/pop-key.ts';
import { exists, writePrivate } from '../cluster/files.ts';
import { loadConfig } from '../config/config.ts';
import { peerAddress } from '../joining/invitations.ts';
import {
  CONFIG_FILE,
  configurationFor,
  currentCertificate,
  installGrant,
  obtainKey,
} from '../joining/pop-directory.ts';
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
  readonly dir: string;
  readonly dataDir?: string;
  readonly listen?: readonly string[];
  readonly transfer?: string;
  readonly timeout?: number;
  readonly json?: boolean;
}

/** Defines `presage join`. */
export function joinCommand(command: Command, io: CommandIo): void {
  command
    .description(
      'Create the key of this PoP, request a certificate, and wait for `presage keys approve`. Then write all files and ' +
        'a configuration. Without --address, request the address from which this machine reaches the cluster. ' +
        'If the PoP has joined before, renew its certificate.',
    )
    .argument('<TOKEN>', 'Token from `presage keys invite`; - for standard input')
    .option('--name <NAME>', 'Name of the PoP, unique in the cluster [the host name]');
  withService(command)
    .option('--dir <DIR>', 'Directory for the key, the documents and presage.toml', '.')
    .option('--data-dir <DIR>', 'Data directory of the daemon [DIR/.presage]')
    .option(
      '--listen <HOST[:PORT]>',
      'Address for other PoPs (p2p.listen). May be repeated',
      several(peerAddress),
    )
    .option('--transfer <HOST:PORT>', 'Address from which other PoPs copy content (p2p.transfer)')
    .option('--timeout <DURATION>', 'Maximum wait [until the token expires]', duration)
    .option('--json', 'Print the result as JSON')
    .action(async (text: string, options: JoinOptions) => {
      const token = openToken(text === '-' ? await readAll(io.stdin) : text);
      checkExpiry(token.invitation, Date.now());
      await run(token, { ...options, dir: resolve(io.cwd, options.dir) }, io);
    });
}

async function run(token: Token, options: JoinOptions, io: CommandIo): Promise<void> {
  const { dir, listen, transfer, timeout: timeoutMs = Number.POSITIVE_INFINITY } = options;
  const { bootstrap } = token.invitation;
  const report = (line: string) => void io.stderr.write(`${printable(line)}\n`);
  const current = await currentCertificate(dir, token);
  // Reports invalid options before the token is used, and provides the defaults of the daemon.
  const settings = loadConfig({
    flags: { name: options.name ?? current?.name, region: options.region, listen, transfer },
  });
  const name = settings.name.toLowerCase();
  const key = await obtainKey(dir);
  const previous = current?.pop === popIdOf(key) && current.name === name ? current : undefined;
  const addresses = options.address ?? (previous ? undefined : await sourceAddress(bootstrap));
  const request = signRequest({ ...options, name, addresses }, key, token);
  report(`Joining ${token.cluster.name} as ${name}, with the peer id ${popIdOf(key)}.`);
  report(`On the operator's machine, run: presage keys approve ${name}`);

  // Imported on demand, because libp2p loads slowly.
  const { requestGrant } = await import('../joining/applicant.ts');
  const grant = await requestGrant({ token, key, request, listen: settings.p2p.listen, timeoutMs, report });
  const membership = await installGrant(dir, grant, token);
  const certificate = membership.own;

  const config = join(dir, CONFIG_FILE);
  const dataDir = options.dataDir === undefined ? '.presage' : resolve(io.cwd, options.dataDir);
  const toml = configurationFor(membership, { dataDir, p2p: { bootstrap, listen, transfer } });
  if (!(await exists(config))) await writePrivate(config, toml);
  else if (!previous)
    io.stderr.write(`${config} exists and was not changed. It needs these settings:\n\n${toml}\n`);

  const next = previous ? 'Renewed. Restart the PoP.' : `Joined. Next, run: presage start --config ${config}`;
  const result = { ...certificate, changes: changesOf({ certificate, previous }), config };
  io.stdout.write(
    `${options.json ? jsonText(result) : `${printCertificate({ certificate, previous })}\n\n${next}`}\n`,
  );
}

/** Returns the local address of the route to the first multiaddr that has one. Sends no packet. */
async function sourceAddress(targets: readonly string[]): Promise<string[]> {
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
