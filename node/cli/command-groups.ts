import type { Command } from 'commander';

/** The sections of `presage --help`. Programs find the commands under headings that start with "Commands". */
const GROUPS: Readonly<Record<string, readonly string[]>> = {
  'Commands to run a PoP:': ['start', 'config', 'doctor', 'drain', 'undrain', 'store', 'front'],
  'Commands to manage a cluster:': ['invite', 'keys', 'join', 'apply', 'changes', 'rollback', 'export'],
  'Commands for rules:': ['rules', 'advise', 'checks'],
  'Commands for monitoring:': ['status', 'overview', 'sites', 'gain', 'top', 'tail', 'peers', 'dashboard'],
  'Commands for cached content:': [
    'purge',
    'purges',
    'preload',
    'release',
    'explain',
    'replicas',
    'tag',
    'watched',
  ],
  'Commands for demand and forecasts:': [
    'trending',
    'forecast',
    'plan',
    'epochs',
    'accuracy',
    'announce',
    'signal',
    'ingest',
  ],
  'Commands for DNS, TLS and access:': ['dns', 'link', 'certificate', 'sign', 'token'],
  'Commands to explore Presage:': ['demo', 'simulate', 'predict', 'completion', 'help'],
};
const ORDER = Object.values(GROUPS).flat();

/** Sorts the commands into the sections of the help. Call it after all are defined. */
export function groupCommands(program: Command): void {
  const commands = program.createHelp().visibleCommands(program);
  for (const [heading, names] of Object.entries(GROUPS))
    for (const command of commands) if (names.includes(command.name())) command.helpGroup(heading);
  // Commander prints sections and commands in the order of this array.
  (program.commands as Command[]).sort((a, b) => ORDER.indexOf(a.name()) - ORDER.indexOf(b.name()));
}
