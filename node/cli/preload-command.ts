import { type Command, InvalidArgumentError, Option } from 'commander';
import type { RpcCaller } from '../admin/rpc/client.ts';
import { parseDuration } from '../config/units.ts';
import type { CommandIo } from '../platform/terminal.ts';
import { type DaemonOptions, duration, time, withDaemon } from './daemon-options.ts';
import type { StartOptions, WaitOptions } from './preload.ts';

const KEEP = '24h';

/** Adds `presage preload` and its alias `release`. Without a subcommand, they start a preload. */
export function preloadCommand(program: Command, io: CommandIo, exit: (code: number) => void): void {
  const preload = program
    .command('preload')
    .summary('Load a list of files into all PoPs, and verify them')
    .description(
      'Load a list of files into the PoPs before clients request them, verify them, and keep them there.',
    );
  // An alias of Commander would have no line of its own in the help, where programs look for it.
  const alias = program.command('release').description('Alias of `preload`');
  for (const group of [preload, alias]) addSubcommands(group, io, exit);
}

function addSubcommands(group: Command, io: CommandIo, exit: (code: number) => void): void {
  const load = () => import('./preload.ts');
  const run = async <T>(options: DaemonOptions, work: (client: RpcCaller) => Promise<T>) =>
    (await import('./pop-client.ts')).withClient(options, io, work);
  const withPop = (one: Command) =>
    withDaemon(one).option(
      '--api <URL>',
      'Address in `purge.listen` of a PoP, which is called with the token in PRESAGE_TOKEN [PRESAGE_API]',
      io.env.PRESAGE_API || undefined,
    );
  group.usage('<LIST> [options] | <command>');
  const command = (name: string, summary: string, isDefault = false) =>
    group.command(name, { isDefault }).summary(summary).description(`${summary}.`);
  const ofPreload = (name: string, summary: string) =>
    command(name, summary).argument('<ID>', 'Id of the preload');

  const start = command('start', 'Start a preload, or repeat one; the default', true)
    .argument(
      '<LIST>',
      'File with URLs or lines of sha256sum; - for standard input; the URL of such a list, an index or a single file; HOST/IMAGE:TAG; or HOST/MODEL@REVISION',
    )
    .option('--base <URL>', 'URL of the folder that the names in the file are relative to', folder)
    .option('--segments', 'Load the whole film of each HLS or DASH playlist, in all renditions')
    .option('--at <TIME>', 'Deadline, ISO 8601, or from now: +2h. Loading starts immediately', time)
    .option('--region <REGION>', 'Only the PoPs of this region')
    .addOption(
      new Option('--keep <DURATION>', 'How long the files are kept after the deadline, or from now')
        .argParser(duration)
        .default(parseDuration(KEEP), KEEP),
    )
    .option('--dry-run', 'Only check storage and bandwidth; exit with 1 unless all PoPs can be in time')
    .option('--force', 'Start even if a PoP has no room');
  withPop(withWait(start)).action(async (source: string, options: StartOptions) =>
    exit(await run(options, async (client) => (await load()).start(client, source, options, io))),
  );
  withPop(command('list', 'List the preloads that this PoP knows')).action(async (options: DaemonOptions) =>
    (await load()).list(options, io),
  );
  withPop(withWait(ofPreload('show', 'Show which PoPs hold the files of a preload'))).action(
    async (id: string, options: WaitOptions) =>
      exit(await run(options, async (client) => (await load()).show(client, id, options, io))),
  );
  withPop(ofPreload('files', 'List the hashes that this PoP holds for a preload')).action(
    async (id: string, options: DaemonOptions) =>
      run(options, async (client) => (await load()).files(client, id, options, io)),
  );
  withPop(ofPreload('cancel', 'Stop loading and keeping the files of a preload')).action(
    async (id: string, options: DaemonOptions) => (await load()).cancel(id, options, io),
  );
  group.addHelpText('after', () => `\n${start.helpInformation().trimEnd()}`);
}

const withWait = (command: Command): Command =>
  command
    .option('--wait', 'Show the progress, and exit with 0 only when all target PoPs have confirmed')
    .addOption(
      new Option(
        '--timeout <DURATION>',
        'Longest wait; by default until the deadline, or the end of the preload',
      )
        .argParser(duration)
        .implies({ wait: true }),
    );

function folder(text: string): string {
  if (!/^https?:\/\//i.test(text) || !URL.canParse(text))
    throw new InvalidArgumentError('expected a URL such as https://cdn.example/v2/');
  return text.endsWith('/') ? text : `${text}/`;
}
