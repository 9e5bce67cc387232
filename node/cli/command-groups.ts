import type { Command, Help } from 'commander';
import type { Section } from '../admin/rpc/methods/method.ts';

/** The headings of `presage help --all`, in order. Programs find the commands under headings that start with "Commands". */
export const HEADINGS: Readonly<Record<Section, string>> = {
  pop: 'Commands to run a PoP:',
  cluster: 'Commands to manage a cluster:',
  rules: 'Commands for rules:',
  monitoring: 'Commands for monitoring:',
  content: 'Commands for cached content:',
  demand: 'Commands for demand and forecasts:',
  access: 'Commands for DNS, TLS and access:',
  more: 'Commands to explore Presage:',
};

/** The sections of the commands that are no RPC method. A method names its own. */
const OWN_COMMANDS: Readonly<Record<Section, readonly string[]>> = {
  pop: ['start', 'config', 'doctor'],
  cluster: ['invite', 'apply', 'changes', 'rollback', 'keys', 'join'],
  rules: ['rules'],
  monitoring: ['dashboard'],
  content: ['preload', 'release'],
  demand: ['ingest'],
  access: ['sign'],
  more: ['demo', 'simulate', 'predict', 'completion', 'help'],
};

/** What `presage --help` lists, on a screen of 24 lines: one way for each task of daily work. */
const DAILY: Readonly<Record<string, string>> = {
  start: 'Run this PoP; with --join TOKEN, as a member of a cluster',
  invite: 'Add a machine to the cluster; with --replace, in place of another',
  apply: 'Change sites and rules, after a rehearsal',
  rollback: 'Undo the last change',
  status: 'Show whether all is well, and what to do if not',
  dashboard: 'Show the whole cluster in a browser',
  top: 'Show the URLs or clients that cost or fail most',
  tail: 'Follow requests as they happen',
  explain: 'Explain why a URL is or is not cached',
  purge: 'Remove content from all PoPs, by URL, surrogate key or prefix',
  preload: 'Load a list of files into all PoPs before clients request them',
  drain: 'Move the clients off a PoP before maintenance; undrain ends that',
  doctor: 'Check the setup of this machine: ports, clock, origins and DNS',
};

/** The names that other CDNs have for our commands. Commander suggests only similar spellings. */
const SYNONYMS: Readonly<Record<string, readonly string[]>> = {
  preload: ['warm', 'warmup', 'prewarm', 'preheat', 'prefetch', 'push'],
  purge: ['invalidate', 'ban', 'flush', 'clear', 'evict'],
  apply: ['reload', 'deploy'],
  tail: ['log', 'logs'],
  status: ['health', 'stats'],
};

/** Returns the line that follows a usage error in a command line that starts with `word`. */
export function usageHint(word = ''): string {
  const meant = Object.keys(SYNONYMS).find((name) => SYNONYMS[name]?.includes(word));
  return meant ? `Use \`presage ${meant}\`: ${DAILY[meant]}.` : 'Use --help to list commands and options.';
}

const FOOTER = `\`presage help --all\` lists all commands, and \`presage COMMAND --help\` describes
one. Commands for the cluster also work beside the folder \`operator\`, on any
computer. \`presage --version\` prints the version.
`;

function dailyHelp(program: Command, help: Help): string {
  const rows = Object.entries(DAILY).map(([name, text]) => `  ${name.padEnd(11)}${text}`);
  const head = `Usage: ${help.commandUsage(program)}\n\n${program.description()}`;
  return `${head}\n\nCommands for daily work:\n${rows.join('\n')}\n\n${FOOTER}`;
}

/** Arranges the help of the program. Call it after all commands are defined, which would otherwise inherit it. */
export function arrangeHelp(program: Command, showsAll: boolean): void {
  if (!showsAll) {
    program.configureHelp({ formatHelp: dailyHelp });
    return;
  }
  const own = Object.entries(OWN_COMMANDS) as [Section, readonly string[]][];
  for (const command of program.createHelp().visibleCommands(program))
    for (const [section, names] of own)
      if (names.includes(command.name())) command.helpGroup(HEADINGS[section]);
  const headings = Object.values(HEADINGS);
  // Commander prints sections and commands in the order of this array.
  (program.commands as Command[]).sort(
    (a, b) => headings.indexOf(a.helpGroup()) - headings.indexOf(b.helpGroup()),
  );
}
