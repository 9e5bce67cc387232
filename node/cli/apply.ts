import { randomBytes } from 'node:crypto';
import { resolve } from 'node:path';
import { type Command, InvalidArgumentError, Option } from 'commander';
import { CANARY_MAX_MS, CANARY_MIN_MS } from '../../protocol/admin/canary/reports.ts';
import { mergeHistories } from '../../protocol/admin/operator/history.ts';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import { rpcClient } from '../admin/rpc/client.ts';
import { CHARTER_KEY_VARIABLE, loadConfig } from '../config/config.ts';
import { readToml, type TomlFile } from '../config/toml.ts';
import type { LogFormat } from '../ingest/logs/log-reader.ts';
import { systemClock } from '../platform/clock.ts';
import { type CommandIo, counted, jsonText, printable, span } from '../platform/terminal.ts';
import { meansCluster, signerOf } from './apply/access.ts';
import { chooseRevision, historiesOf, recall, repeatedRollback } from './apply/base.ts';
import { type ClusterChange, ClusterTarget } from './apply/cluster.ts';
import { loggedRequests } from './apply/logged-requests.ts';
import { type ApplyProgress, type RunResult, runChange } from './apply/run.ts';
import { connect } from './apply/signer.ts';
import { StandaloneTarget } from './apply/standalone.ts';
import type { ApplyTarget } from './apply/target.ts';
import { canaryLines, outcomeLines, planLines } from './apply/text.ts';
import { type DaemonOptions, dataDirOf, duration, integer } from './daemon-options.ts';
import { logFormat } from './log-options.ts';
import { operatorDirectory } from './operator-directory.ts';
import { agrees, isAtTerminal } from './questions.ts';
import { type ViaOptions, withVia } from './via.ts';

const CANARY_MS = 7_000;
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
  6  another change was in progress, or a charter key would undo another signer's; nothing was changed
`;
const EXAMPLES = `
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

interface Ending {
  exit(code: number): void;
  /** Prints an error, and sets the exit code. */
  fail(error: unknown, code: number): void;
}

/** What a run puts into effect. */
interface Subject {
  /** For messages. */
  readonly name: string;
  /** Whether a person is asked about risks, who would otherwise have to repeat the command with `--force`. */
  readonly asks?: boolean;
  open(run: string): Promise<ApplyTarget>;
}

/** Defines `presage apply`. */
export function applyCommand(command: Command, io: CommandIo, ending: Ending): void {
  command
    .description(
      'Show how a file differs from what the PoPs run, and rehearse it at each of them, from DNS to the origin. If a doubt ' +
        'remains, try it on one canary PoP. Then roll it out to all. The version is raised automatically.',
    )
    .argument('<FILE>', 'Charter in TOML, or configuration file of a standalone PoP on this machine');
  withAccess(withRollout(command), io, 'Configuration file of the standalone PoP, which FILE replaces [FILE]')
    .addHelpText('after', HELP + EXAMPLES)
    .action((file: string, options: ApplyOptions) => {
      const path = resolve(io.cwd, file);
      const toml = readToml(path, 'CHARTER_INVALID');
      const open = (run: string) => targetOf(run, path, toml, options, io);
      return end(apply({ name: file, open }, options, io), ending);
    });
}

/** Defines `presage rollback`. */
export function rollbackCommand(command: Command, io: CommandIo, ending: Ending): void {
  command
    .description(
      'Apply an earlier version that the PoPs have kept, as a new version and with all checks of `presage apply`. ' +
        'Your charter in TOML stays as it is. A standalone PoP gets its earlier configuration file back. ' +
        'At a terminal, it asks about risks, and before it undoes a rollback.',
    )
    .argument('[VERSION]', 'Version from `presage changes` [the one before the active one]', integer(1));
  withAccess(withRollout(command), io, 'Configuration file of the standalone PoP')
    .addHelpText('after', HELP)
    .action((version: number | undefined, options: ApplyOptions) => {
      const name = version === undefined ? 'the earlier version' : `version ${version}`;
      const asks = isAtTerminal(io) && !options.json && !options.force && !options.dryRun;
      const open = (run: string) => earlierTarget(run, version, asks && version === undefined, options, io);
      return end(apply({ name, asks, open }, options, io), ending);
    });
}

function withRollout(command: Command): Command {
  return command
    .option('--dry-run', 'Only show the difference, and rehearse it')
    .option('--force', 'Accept risks, such as a removed site or many new errors. The canary still applies')
    .option('--now', 'Ask no origin, skip the canary, and end that of another change')
    .addOption(
      new Option('--trial <DURATION>', 'Run a canary for this long [7s, if one is needed]')
        .argParser(canaryDuration)
        .conflicts('now'),
    )
    .addOption(
      new Option('--on <NAME>', 'Run a canary on this PoP [one with enough traffic]').conflicts('now'),
    )
    .option('--wait <DURATION>', 'Maximum wait for another `presage apply` to end [2m]', duration)
    .option('--log <FILE>', "Access log whose last 10,000 requests replace the PoPs' samples")
    .option('--host <NAME>', 'Host name of its lines without one')
    .addOption(new Option('--format <FORMAT>', 'Its format, as for `simulate` [auto]').argParser(logFormat));
}

/** Adds the `AccessOptions`. `config` describes that option. */
export function withAccess(command: Command, io: CommandIo, config: string): Command {
  command
    .option('--dir <DIR>', "Operator's directory", operatorDirectory(io.cwd, '.'))
    .option(
      '--key <FILE>',
      `Key from \`presage keys delegate\`, instead of --dir [the text in ${CHARTER_KEY_VARIABLE}]`,
    );
  return withVia(command)
    .option('--config <FILE>', config)
    .option('--data-dir <DIR>', 'Data directory of that PoP')
    .option('--json', 'Print the result as JSON');
}

async function end(outcome: Promise<RunResult['outcome']>, { exit, fail }: Ending): Promise<void> {
  try {
    exit(EXIT_CODES[await outcome]);
  } catch (error) {
    if (!['CHANGE_BUSY', 'CHANGE_REVERTS'].includes(codeOf(error))) throw error;
    fail(error, EXIT_CODES.busy);
  }
}

async function apply(subject: Subject, options: ApplyOptions, io: CommandIo): Promise<RunResult['outcome']> {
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
    tried(canary) {
      stopListening();
      print(io.stdout, canaryLines(canary));
    },
  };
  const { dryRun = false, force = false, trial: canaryMs = CANARY_MS, wait: waitMs = WAIT_MS } = options;
  const steps = {
    clock: systemClock,
    dryRun,
    force,
    accepts: subject.asks ? () => agrees('Accept these risks?', io) : undefined,
    canaryMs: options.now ? undefined : canaryMs,
    wantsCanary: options.trial !== undefined || options.on !== undefined,
    isUrgent: options.now === true,
    waitMs,
    requests,
    signal: interrupted.signal,
  };
  const result = await runChange(await subject.open(randomBytes(8).toString('hex')), steps, progress).finally(
    stopListening,
  );
  warn(result.warnings);
  print(io.stdout, outcomeLines(result, subject.name));
  if (options.json) io.stdout.write(`${jsonText({ ...result, warnings: [...shown] })}\n`);
  return result.outcome;
}

async function targetOf(
  run: string,
  file: string,
  toml: TomlFile,
  options: ApplyOptions,
  io: CommandIo,
): Promise<ApplyTarget> {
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
  const signer = await signerOf(options, io);
  const link = await connect(signer, options.via);
  return new ClusterTarget(link, signer, { ...options, run, source: { file, table } });
}

async function earlierTarget(
  run: string,
  version: number | undefined,
  asks: boolean,
  options: ApplyOptions,
  io: CommandIo,
): Promise<ApplyTarget> {
  const confirm = async (revisions: Parameters<typeof repeatedRollback>[0]) => {
    const question = repeatedRollback(revisions);
    if (question && !(await agrees(question, io)))
      throw new PresageError('CANCELLED', 'nothing was changed', {
        remedy: '`presage changes` lists the versions.',
      });
  };
  if (await meansCluster(options, io)) {
    const signer = await signerOf(options, io);
    const link = await connect(signer, options.via);
    try {
      if (asks) await confirm(mergeHistories(await historiesOf(link)));
    } catch (error) {
      await link.close();
      throw error;
    }
    const source: ClusterChange['source'] = (active) => recall(link, signer, active, version);
    return new ClusterTarget(link, signer, { ...options, run, source });
  }
  const dataDir = dataDirOf(options, io);
  const client = rpcClient(dataDir);
  const { changes } = await client.call('changes', {});
  if (asks) await confirm(changes);
  const { hash } = chooseRevision(changes, changes[0]?.version ?? 0, version);
  const { path } = await client.call('apply.recall', { hash });
  return new StandaloneTarget(run, path, readToml(path), dataDir);
}
