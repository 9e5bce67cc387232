import { existsSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { stringify } from 'smol-toml';
import { openCharter } from '../../protocol/cluster/charter/document.ts';
import type { ApprovedToken } from '../../protocol/cluster/joining/approved-token.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { rpcClient } from '../admin/rpc/client.ts';
import { writePrivate } from '../cluster/files.ts';
import { loadIdentity } from '../cluster/identity.ts';
import { refuseOtherPop } from '../cluster/service-identity.ts';
import type { Config, ConfigSources } from '../config/config.ts';
import { MEMBERSHIP_FOLDER, SERVICE, serviceDataDir } from '../config/implied.ts';
import { readToml } from '../config/toml.ts';
import { enroll, tokenToRedeem } from '../p2p/joining/enrollment.ts';
import { type CommandIo, printable } from '../platform/terminal.ts';
import { createDirectory, dataToMove, moveData } from './service/data.ts';
import { decideSettings, type Member, placeOf } from './service/settings.ts';
import { refusal, run, succeeds, type Undo } from './service/system.ts';
import { installUnit, UNIT } from './service/unit.ts';

// `presage start --service` hands the PoP to systemd, instead of running it. It is the same PoP with the same layout: the
// flags of the command go into the service's file, and a data directory that it has used so far moves to the service's.
// The command decides first, and changes the machine afterwards. If the PoP then fails to start, each step is undone.

const SHOWN_LOG_LINES = 6;

/** Sets up the service, starts it, and prints whether it has problems. It can be repeated, also with other flags. */
export async function startService(
  sources: ConfigSources,
  joining: string | undefined,
  io: CommandIo,
): Promise<void> {
  if (!existsSync('/run/systemd/system'))
    throw refusal(
      'systemd does not run on this machine',
      'Omit --service, and let your supervisor run this command.',
    );
  if (process.getuid?.() !== 0)
    throw refusal('only root can set up a service', 'Repeat the command with sudo.');
  const named = sources.file ?? io.env.PRESAGE_CONFIG;
  if (named && resolve(io.cwd, named) !== SERVICE.file)
    throw refusal(
      `the service reads ${SERVICE.file}`,
      `Copy ${named} there, and omit --config. The sites of a cluster are changed with \`presage apply\` instead.`,
    );

  const before = existsSync(SERVICE.file) ? readFileSync(SERVICE.file, 'utf8') : undefined;
  const written = before === undefined ? { dataDir: serviceDataDir() } : readToml(SERVICE.file).table;
  const { dataDir } = placeOf(written, sources);
  const source = await dataToMove(sources, dataDir);
  const current = placeOf(written, sources, source);
  const token = joining === undefined ? undefined : await tokenToRedeem(joining, current, io);
  if (!token) await refuseOtherPop(current);
  const { table, kept } = decideSettings(written, sources, await memberOf(current, token));

  const wasActive = succeeds('systemctl', 'is-active', UNIT);
  const undo: Undo[] = [];
  const warnings: string[] = [];
  try {
    warnings.push(...installUnit(undo));
    createUser(undo);
    if (source) moveData(source, dataDir, undo);
    if (token) {
      undo.push(() => rmSync(join(dataDir, MEMBERSHIP_FOLDER), { recursive: true, force: true }));
      await enroll(token, placeOf(written, sources));
    }
    if (before === undefined || !isDeepStrictEqual(table, written)) {
      undo.push(() =>
        before === undefined ? rmSync(SERVICE.file, { force: true }) : writePrivate(SERVICE.file, before),
      );
      await writePrivate(SERVICE.file, stringify(table));
    }
    restart();
  } catch (error) {
    for (const step of undo.reverse()) await step();
    const continues = wasActive && succeeds('systemctl', 'start', UNIT);
    const { code, message, remedy } = coded(error);
    throw new PresageError(
      code,
      message,
      { remedy: `${continues ? 'It runs with its earlier settings. ' : ''}${remedy}` },
      error,
    );
  }
  // The comments of the file are lost, so it is kept.
  if (before?.includes('#') && !isDeepStrictEqual(table, written))
    await writePrivate(`${SERVICE.file}.old`, before);
  if (source && !succeeds('rm', '-rf', source))
    warnings.push(`${source} is no longer used, but cannot be deleted`);
  if (source) io.stderr.write(`Moved ${source} to ${dataDir}.\n`);

  const { name, lacks } = await rpcClient(dataDir).call('status', {});
  const lines = [
    `${name} runs as a service, also after a reboot. Its settings are in ${SERVICE.file}.`,
    ...(kept.length > 0
      ? ['It has kept these, which you can remove there:', ...kept.map((line) => `  ${line}`)]
      : []),
    ...[...warnings, ...lacks].map((line) => `warning: ${line}`),
    'Next: `presage status`, `presage doctor`, and `journalctl --unit presage` for its log.',
  ];
  io.stdout.write(`${lines.map(printable).join('\n')}\n`);
}

async function memberOf(config: Config, token: ApprovedToken | undefined): Promise<Member | undefined> {
  if (token) {
    const { own, grant, cluster } = token;
    return { own, charter: openCharter(grant.charter, cluster.operatorKey, own.genesis).charter };
  }
  if (config.cluster.certificate === undefined) return undefined;
  const { own, charter } = await loadIdentity(config, Date.now());
  return { own: own.certificate, charter };
}

/** Creates the user and its directories, as far as they are missing. */
function createUser(undo: Undo[]): void {
  const { user, file, dataDir } = SERVICE;
  if (!succeeds('id', user)) {
    run('useradd', '--system', '--user-group', '--home-dir', dataDir, '--shell', '/usr/sbin/nologin', user);
    undo.push(() => succeeds('userdel', user));
  }
  for (const directory of [dirname(file), dataDir].filter((one) => !existsSync(one))) {
    createDirectory(directory);
    undo.push(() => rmSync(directory, { recursive: true, force: true }));
  }
}

/** Waits until the PoP is ready. If it fails, this stops the service, and throws with the end of its log. */
function restart(): void {
  const since = `--since=@${Date.now() / 1000}`;
  // The link of an enabled service may point to a unit that is gone.
  if (succeeds('systemctl', 'restart', UNIT)) return void run('systemctl', 'reenable', UNIT);
  run('systemctl', 'stop', UNIT);
  succeeds('journalctl', '--sync');
  // Beside `--since`, the option `--lines` of some versions keeps the first lines instead of the last.
  const log = run('journalctl', '--identifier=presage', since, '--output=cat');
  const end = log.trim().split('\n').slice(-SHOWN_LOG_LINES).join('\n');
  throw refusal(`the PoP has not started:\n${end}`, 'Correct that, and repeat the command.');
}
