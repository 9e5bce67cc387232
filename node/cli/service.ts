import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, realpathSync } from 'node:fs';
import { readFile, rename, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { dirname, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { stringify } from 'smol-toml';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { rpcClient } from '../admin/rpc/client.ts';
import { writePrivate } from '../cluster/files.ts';
import { previewCharter } from '../cluster/standalone.ts';
import { type ConfigSources, loadConfig } from '../config/config.ts';
import { SERVICE } from '../config/implied.ts';
import { flagOf, PATHS, specOf, variableOf } from '../config/keys.ts';
import { readToml } from '../config/toml.ts';
import { joinAtStart } from '../p2p/joining/enrollment.ts';
import { type CommandIo, printable } from '../platform/terminal.ts';

// `presage start --service` hands the PoP to systemd, instead of running it. It is the same PoP with the same layout: the
// flags of the command go into the service's file, and a data directory that it has used so far moves to the service's.
// The .deb brings the user and the unit. After any other installation, this file creates them.

const UNIT = 'presage.service';
const UNIT_SOURCE = `presage/node/examples/systemd/${UNIT}`;
const SHOWN_LOG_LINES = 6;

const refusal = (message: string, remedy: string) =>
  new PresageError('CONFIG_INVALID', `--service: ${message}`, { remedy });

/** Sets up the service, starts it, and prints whether it has problems. It can be repeated, also with other flags. */
export async function startService(
  sources: ConfigSources,
  token: string | undefined,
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
    throw refusal(`the service reads ${SERVICE.file}`, `Copy ${named} there, and omit --config.`);

  const before = await readFile(SERVICE.file, 'utf8').catch(() => undefined);
  const written = before === undefined ? { dataDir: SERVICE.dataDir } : readToml(SERVICE.file).table;
  const own = { file: SERVICE.file, cwd: SERVICE.dataDir };
  const table = withGiven(written, sources);
  // An https listener is valid only once there is a charter, so the listeners are checked after joining.
  const withoutListeners = () => loadConfig({ ...own, table, flags: { http: 'off' } });
  const config = withoutListeners();
  previewCharter(config);
  await install();
  await adoptDataDir(sources, config.dataDir, io);
  if (token !== undefined) await joinAtStart(token, withoutListeners(), io);
  const { cluster, origin, tables } = loadConfig({ ...own, table });
  if (!cluster.certificate && !origin && !tables.values.sites)
    throw refusal(
      'no site is configured',
      `Add --origin URL or --join TOKEN. Or run \`presage join\` first, or write [[sites]] into ${SERVICE.file}.`,
    );

  const isChanged = before === undefined || !isDeepStrictEqual(table, written);
  // The comments of the file are lost, so it is kept.
  if (isChanged && before?.includes('#')) await writePrivate(`${SERVICE.file}.old`, before);
  if (isChanged) await writePrivate(SERVICE.file, stringify(table));
  await restart(isChanged ? before : undefined);

  const { name, lacks } = await rpcClient(config.dataDir).call('status', {});
  const lines = [
    `${name} runs as a service, also after a reboot. Its settings are in ${SERVICE.file}.`,
    ...lacks.map((line) => `warning: ${line}`),
    'Next: `presage status`, `presage doctor`, and `journalctl --unit presage` for its log.',
  ];
  io.stdout.write(`${lines.map(printable).join('\n')}\n`);
}

/** Returns the table of a file with the values of all flags and variables. */
function withGiven(written: Record<string, unknown>, { flags = {}, env = {}, cwd = '.' }: ConfigSources) {
  const table = structuredClone(written);
  for (const key of PATHS.filter((one) => one !== 'dataDir')) {
    const raw = flags[flagOf(key)] ?? (env[variableOf(key)] || undefined);
    if (raw === undefined) continue;
    const { kind } = specOf(key);
    const steps = key.split('.');
    const name = steps.pop() ?? key;
    let section = table;
    for (const step of steps) {
      section[step] ??= {};
      section = Object(section[step]);
    }
    section[name] = raw;
    try {
      // A path must not change its meaning in the file.
      const value = kind.parse(raw, cwd);
      if (!isDeepStrictEqual(value, kind.parse(raw, dirname(SERVICE.file))))
        section[name] = kind.print(value);
    } catch (error) {
      throw refusal(`--${flagOf(key)} ${raw}: ${coded(error).message}`, 'Correct the value.');
    }
  }
  return table;
}

/** Runs a program of the system. Throws `CONFIG_INVALID` with its message. */
function run(program: string, ...args: string[]): string {
  const { status, stdout, stderr, error } = spawnSync(program, args, { encoding: 'utf8' });
  if (status === 0) return stdout;
  const message = `${[program, ...args].join(' ')}: ${error?.message ?? stderr.trim()}`;
  throw refusal(message, 'Correct that, and repeat the command.');
}

const succeeds = (program: string, ...args: string[]): boolean => spawnSync(program, args).status === 0;

/** Creates the unit, the user and its directories, as far as they are missing. */
async function install(): Promise<void> {
  const { user, file, dataDir } = SERVICE;
  if (!succeeds('systemctl', 'cat', UNIT)) {
    const command = [process.execPath, realpathSync(process.argv[1] ?? '')];
    const hidden = command.find((path) => /^\/(?:home|root|tmp)\//.test(path));
    if (hidden)
      throw refusal(`a service cannot read ${hidden}`, 'Install the .deb, or unpack the tarball in /opt.');
    const unit = await readFile(createRequire(import.meta.url).resolve(UNIT_SOURCE), 'utf8');
    const start = `ExecStart=${command.map((path) => JSON.stringify(path)).join(' ')}`;
    await writeFile(`/etc/systemd/system/${UNIT}`, unit.replace('ExecStart=presage', start));
    run('systemctl', 'daemon-reload');
  }
  if (!succeeds('id', user))
    run('useradd', '--system', '--user-group', '--home-dir', dataDir, '--shell', '/usr/sbin/nologin', user);
  for (const directory of [dirname(file), dataDir].filter((one) => !existsSync(one)))
    run('install', '-d', '-m', '700', '-o', user, '-g', user, directory);
}

/** Moves the data directory that the command would use without `--service` to that of the service. */
async function adoptDataDir(
  { flags = {}, env = {}, cwd = '.' }: ConfigSources,
  target: string,
  io: CommandIo,
) {
  const named = flags['data-dir'] ?? (env.PRESAGE_DATA_DIR || undefined);
  const source = resolve(cwd, String(named ?? specOf('dataDir').default));
  if (source === target || (named === undefined && !existsSync(source))) return;
  if (!existsSync(source))
    throw refusal(
      `the service keeps its data in ${target}`,
      'Omit --data-dir. For other disks, set storage.disks.',
    );
  if (existsSync(target) && readdirSync(target).some((name) => !name.startsWith('.')))
    throw refusal(`${source} and ${target} both have a PoP`, 'Move one of them away.');
  if (
    await rpcClient(source)
      .call('status', {})
      .catch(() => undefined)
  )
    throw refusal(
      `a PoP runs in ${source}`,
      'Stop it, and repeat the command. It keeps its key and its cache.',
    );
  await rm(`${target}/.cache`, { recursive: true, force: true });
  // The owner comes first, so that an interrupted run can be repeated.
  run('chown', '-R', `${SERVICE.user}:`, source);
  await rename(source, target).catch((error: unknown) => {
    throw refusal(
      `${source} cannot be moved: ${coded(error).message}`,
      `Move its content to ${target} yourself.`,
    );
  });
  io.stderr.write(`Moved ${source} to ${target}.\n`);
}

/** Waits until the PoP is ready. If it fails, the service continues as before, with `earlier` as its file. */
async function restart(earlier: string | undefined): Promise<void> {
  const wasActive = succeeds('systemctl', 'is-active', UNIT);
  const since = `--since=@${Math.floor(Date.now() / 1000)}`;
  if (succeeds('systemctl', 'restart', UNIT)) return void run('systemctl', 'enable', UNIT);
  run('systemctl', 'stop', UNIT);
  const log = run('journalctl', '--identifier=presage', since, '--output=cat', `--lines=${SHOWN_LOG_LINES}`);
  if (earlier !== undefined) await writePrivate(SERVICE.file, earlier);
  const continues = wasActive && earlier !== undefined && succeeds('systemctl', 'restart', UNIT);
  throw refusal(
    `the PoP has not started:\n${log.trim()}`,
    `${continues ? 'It runs with its earlier settings. ' : ''}Correct that, and repeat the command.`,
  );
}
