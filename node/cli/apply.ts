import { randomBytes } from 'node:crypto';
import { resolve } from 'node:path';
import { type Command, InvalidArgumentError, Option } from 'commander';
import { CANARY_MAX_MS, CANARY_MIN_MS } from '../../protocol/admin/canary/reports.ts';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import { openCharterKey } from '../cluster/charter-keys.ts';
import { readText } from '../cluster/files.ts';
import { openOperator } from '../cluster/issue.ts';
import { CHARTER_KEY_VARIABLE, loadConfig } from '../config/config.ts';
import { readToml, type TomlFile } from '../config/toml.ts';
import { LOG_FORMATS } from '../ingest/logs/formats/names.ts';
import type { LogFormat } from '../ingest/logs/log-reader.ts';
import { systemClock } from '../platform/clock.ts';
import { type CommandIo, counted, jsonText, printable, span } from '../platform/terminal.ts';
import { loggedRequests } from './apply/logged-requests.ts';
import { type ApplyProgress, type RunResult, runChange } from './apply/run.ts';
import { StandaloneTarget } from './apply/standalone.ts';
import type { ApplyTarget } from './apply/target.ts';
import { canaryLines, outcomeLines, planLines } from './apply/text.ts';
import { type DaemonOptions, dataDirOf, duration } from './daemon-options.ts';
import { operatorDirectory } from './operator-directory.ts';
import { type ViaOptions, withVia } from './via.ts';

const CANARY_MS = 10_000;
const WAIT_MS = 120_000;
/** Interval between lines of progress in a canary, ms. */
const PROGRESS_MS = 3_000;

const EXIT_CODES: Readonly<Record<RunResult['outcome'] | 'busy', number>> = {
  applied: 0,
  unchanged: 0,
  planned: 0,
  refused: 3,
  'rolled-back': 4,
  incomplete: 5,
  busy: 6,
};

const HELP = `
Exit codes:
  0  all PoPs have acknowledged, the file is unchanged, or a dry run has found no risk
  1  error; nothing was changed
  2  wrong usage
  3  the change needs --force; nothing was changed
  4  the canary has failed, and its PoP has rolled back
  5  the change is in effect, but a PoP has not acknowledged it
  6  another change was in progress; nothing was changed

Examples:
  presage apply charter.toml --dry-run
  presage apply charter.toml --key ci.key --json
  presage apply /etc/presage/presage.toml
`;

interface ApplyOptions extends DaemonOptions, ViaOptions {
  readonly dir: string;
  readonly key?: string;
  readonly dryRun?: boolean;
  readonly force?: boolean;
  readonly now?: boolean;
  readonly trial?: number;
  readonly on?: string;
  readonly wait?: number;
  readonly log?: string;
  readonly host?: string;
  readonly format?: LogFormat;
}

function canaryDuration(text: string): number {
  const ms = Math.round(duration(text));
  if (ms >= CANARY_MIN_MS && ms <= CANARY_MAX_MS) return ms;
  throw new InvalidArgumentError(`expected ${CANARY_MIN_MS / 1000}s to ${CANARY_MAX_MS / 1000}s`);
}

/** Defines `presage apply`. `fail` prints an error, and sets the exit code. */
export function applyCommand(
  command: Command,
  io: CommandIo,
  { exit, fail }: { exit(code: number): void; fail(error: unknown, code: number): void },
): void {
  command
    .description(
      'Show how a file differs from what the PoPs run, and what would change for recent requests. Then try it on one ' +
        'canary PoP, which rolls back if errors rise, and roll it out to all. The version is raised automatically.',
    )
    .argument('<FILE>', 'Charter in TOML, or configuration file of a standalone PoP on this machine')
    .option('--dry-run', 'Only show the difference and the effect')
    .option('--force', 'Accept risks, such as a removed site or many new errors. The canary still applies')
    .option('--now', 'Skip the canary')
    .addOption(
      new Option('--trial <DURATION>', 'Duration of the canary [10s]')
        .argParser(canaryDuration)
        .conflicts('now'),
    )
    .addOption(new Option('--on <NAME>', 'Canary PoP [one with enough traffic]').conflicts('now'))
    .option('--wait <DURATION>', 'Maximum wait for another `presage apply` to end [2m]', duration)
    .option('--log <FILE>', "Access log whose last 10,000 requests replace the PoPs' samples")
    .option('--host <NAME>', 'Host name of its lines without one')
    .addOption(new Option('--format <FORMAT>', 'Its format [auto]').choices(LOG_FORMATS))
    .option('--dir <DIR>', "Operator's directory", operatorDirectory(io.cwd, '.'))
    .option(
      '--key <FILE>',
      `Key from \`presage keys delegate\`, instead of --dir [the text in ${CHARTER_KEY_VARIABLE}]`,
    );
  withVia(command)
    .option('--config <FILE>', 'Configuration file of the standalone PoP, which FILE replaces [FILE]')
    .option('--data-dir <DIR>', 'Data directory of the standalone PoP')
    .option('--json', 'Print the result as JSON')
    .addHelpText('after', HELP)
    .action(async (file: string, options: ApplyOptions) => {
      try {
        exit(EXIT_CODES[await apply(file, options, io)]);
      } catch (error) {
        if (codeOf(error) !== 'CHANGE_BUSY') throw error;
        fail(error, EXIT_CODES.busy);
      }
    });
}

async function apply(file: string, options: ApplyOptions, io: CommandIo): Promise<RunResult['outcome']> {
  const path = resolve(io.cwd, file);
  const toml = readToml(path, 'CHARTER_INVALID');
  const requests =
    options.log === undefined ? undefined : await loggedRequests(resolve(io.cwd, options.log), options);
  const print = (stream: NodeJS.WritableStream, lines: readonly string[]) => {
    if (!options.json) for (const line of lines) stream.write(`${printable(line)}\n`);
  };
  const shown = new Set<string>();
  const warn = (warnings: readonly string[]) => {
    print(
      io.stderr,
      warnings.filter((one) => !shown.has(one)).map((one) => `warning: ${one}`),
    );
    for (const one of warnings) shown.add(one);
  };
  warn(toml.warnings);
  const interrupted = new AbortController();
  const interrupt = () => interrupted.abort();
  const stopListening = () => void process.off('SIGINT', interrupt).off('SIGTERM', interrupt);
  let nextLineMs = PROGRESS_MS;
  const progress: ApplyProgress = {
    waiting: () => print(io.stderr, ['Waiting for another `presage apply` to end.']),
    planned(plan, version) {
      print(io.stdout, planLines(plan, version));
      warn(plan.warnings);
    },
    trying(pop, durationMs, report) {
      if (!report) {
        process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
        print(io.stderr, [`Trying it on ${pop} for ${span(durationMs)}.`]);
      } else if (report.elapsedMs >= nextLineMs) {
        nextLineMs = report.elapsedMs + PROGRESS_MS;
        const { requests: all, clientErrors, serverErrors } = report.during;
        print(io.stderr, [
          `  ${span(report.elapsedMs)}: ${counted(all, 'request')}, ${counted(clientErrors + serverErrors, 'error')}`,
        ]);
      }
    },
    tried(trial) {
      stopListening();
      print(io.stdout, canaryLines(trial));
    },
  };
  const { dryRun = false, force = false, trial = CANARY_MS, wait: waitMs = WAIT_MS } = options;
  const steps = {
    clock: systemClock,
    dryRun,
    force,
    canaryMs: options.now ? undefined : trial,
    waitMs,
    requests,
    signal: interrupted.signal,
  };
  const result = await runChange(await targetOf(path, toml, options, io), steps, progress).finally(
    stopListening,
  );
  warn(result.warnings);
  print(io.stdout, outcomeLines(result, file));
  if (options.json) io.stdout.write(`${jsonText({ ...result, warnings: [...shown] })}\n`);
  return result.outcome;
}

async function targetOf(
  file: string,
  toml: TomlFile,
  options: ApplyOptions,
  io: CommandIo,
): Promise<ApplyTarget> {
  const run = randomBytes(8).toString('hex');
  const { table } = toml;
  const { env, cwd } = io;
  if (!('regions' in table || 'version' in table || options.key || options.via)) {
    const { charter } = loadConfig({ file, env, cwd }).cluster;
    if (charter === undefined)
      return new StandaloneTarget(run, file, toml, dataDirOf({ config: file, ...options }, io));
    const remedy =
      "Apply the charter's TOML instead. For other settings of this PoP, restart it or send SIGHUP.";
    throw new PresageError('CONFIG_INVALID', `${file} takes its sites from ${charter}`, { remedy });
  }
  const where = options.key ?? CHARTER_KEY_VARIABLE;
  const key = options.key === undefined ? env[where] : await readText(resolve(cwd, where), '--key');
  const signer =
    key || options.key ? openCharterKey(key ?? '', where) : await openOperator(resolve(cwd, options.dir));
  // Imported on demand, because libp2p loads slowly.
  const [{ ClusterTarget }, { connect }] = await Promise.all([
    import('./apply/cluster.ts'),
    import('./apply/signer.ts'),
  ]);
  return new ClusterTarget(await connect(signer, options.via), signer, { run, file, table, on: options.on });
}
