import { Command, Help, type Option } from 'commander';
import { allCommands } from '../../node/cli/cli.ts';
import { withDaemon } from '../../node/cli/daemon-options.ts';
import { flagOf, PATHS } from '../../node/config/keys.ts';
import { processIo } from '../../node/platform/terminal.ts';
import { anchorOf, code, page, table } from './markdown.ts';

const INTRO = `# Commands

\`presage help --all\` lists the commands, and \`presage COMMAND --help\` prints the same descriptions, some with examples. Defaults are in brackets.
[Scripts](programs.md#exit-codes) lists the exit codes. The usage lines abbreviate two groups of options:

- \`DAEMON\`: the command calls a running PoP, by default the one whose data directory is \`.presage\`. Name another with
  \`--data-dir DIR\` or \`--config FILE\`. \`--json\` prints the [result](rpc.md) as JSON. \`--dir\`, \`--on\` and \`--via\`
  call a PoP [from the operator's computer](../guides/cluster.md#work-from-your-computer).
- \`SETTINGS\`: \`--config FILE\`, and the flag of each [configuration key](configuration.md).

Other options in the brackets of a usage line are [common ones](#common-options).
`;

/** An option that this many commands have is explained once. */
const COMMON_MIN = 5;

/** Flags that the introduction explains once. */
const GROUPS = {
  SETTINGS: ['--config', ...PATHS.map((path) => `--${flagOf(path)}`)],
  DAEMON: ['--config', '--data-dir', '--json', '--dir', '--on', '--via'],
};

function groupOf({ options }: Command): keyof typeof GROUPS | undefined {
  if (GROUPS.SETTINGS.every((flag) => options.some(({ long }) => long === flag))) return 'SETTINGS';
  // `apply` has the same flags with other meanings.
  const has = (shared: Option) => options.some(({ description }) => description === shared.description);
  return withDaemon(new Command()).options.every(has) ? 'DAEMON' : undefined;
}

const help = new Help();
const nameOf = (command: Command): string =>
  command.parent?.parent ? `${nameOf(command.parent)} ${command.name()}` : command.name();

function optionsOf(command: Command): Option[] {
  const group = groupOf(command);
  const shared = group ? GROUPS[group] : [];
  return command.options.filter(({ hidden, long = '' }) => !hidden && !shared.includes(long));
}

const rowOf = (option: Option): string[] => [code(option.flags), help.optionDescription(option)];
const leavesOf = (command: Command): Command[] =>
  command.commands.length > 0 ? command.commands.flatMap(leavesOf) : [command];

/** `common` has the joined rows of the options that are explained once. */
function sectionsOf(command: Command, common: ReadonlySet<string>): string[] {
  const heading = `${command.parent?.parent ? '###' : '##'} ${nameOf(command)}`;
  const description = (command.description() || command.summary()).replace(/\.?$/, '.');
  if (description.startsWith('Alias of ')) return [heading, description];
  if (command.commands.length > 0)
    return [heading, description, ...command.commands.flatMap((one) => sectionsOf(one, common))];
  const group = groupOf(command);
  const options = optionsOf(command);
  const isCommon = (option: Option) => !option.mandatory && common.has(rowOf(option).join());
  const usage = [
    `presage ${nameOf(command)}`,
    command.usage().replace('[options]', '').trim(),
    ...options.filter(({ mandatory }) => mandatory).map(({ flags }) => flags),
    ...options.filter(isCommon).map(({ long }) => `[${long}]`),
    group && `[${group}]`,
  ];
  const rows = [
    ...help.visibleArguments(command).map((value) => [code(value.name()), help.argumentDescription(value)]),
    ...options.filter((option) => !isCommon(option)).map(rowOf),
  ];
  return [
    heading,
    code(usage.filter(Boolean).join(' ')),
    description,
    rows.length > 0 ? table(['option', 'meaning'], rows) : '',
  ];
}

/** Creates the reference of commands from the definitions that the command line parses with. */
export async function commandsPage(): Promise<string> {
  // Some defaults depend on the environment, and on a cluster in the current directory.
  const io = { ...processIo(), env: {}, cwd: import.meta.dirname };
  const commands = (await allCommands(io)).sort((a, b) => (a.name() < b.name() ? -1 : 1));
  const names = commands.map(nameOf);
  const common = [...Map.groupBy(commands.flatMap(leavesOf).flatMap(optionsOf).map(rowOf), String)].filter(
    ([, rows]) => rows.length >= COMMON_MIN,
  );
  const joined = new Set(common.map(([row]) => row));
  return page(
    INTRO,
    names.map((name) => `[${name}](#${anchorOf(name)})`).join(', '),
    '## Common options',
    table(
      ['option', 'meaning'],
      common.map(([, [row]]) => row!),
    ),
    ...commands.flatMap((command) => sectionsOf(command, joined)),
  );
}
