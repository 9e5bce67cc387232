import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { allCommands } from '../../node/cli/cli.ts';
import { completionScript, type Shell } from '../../node/cli/completion.ts';
import { processIo } from '../../node/platform/terminal.ts';
import { scratch } from '../e2e/daemon.ts';
import { installed } from '../support/programs.ts';

const SHELLS: readonly Shell[] = ['bash', 'zsh', 'fish'];
/** Keys that are typed before the tab key, and the line after it. */
const CASES = [
  ['presage rollb', 'presage rollback'],
  ['presage keys deleg', 'presage keys delegate'],
  ['presage top --by err', 'presage top --by errors'],
  ['presage top --by=err', 'presage top --by=errors'],
  ['presage announce --ex', 'presage announce --expect'],
  ['presage announce canc', 'presage announce cancel'],
  ['presage apply --force char', 'presage apply --force charter.toml'],
  ['presage apply --dir ope', 'presage apply --dir operator'],
  ['presage status char', 'presage status char'],
  ['presage help purges', 'presage help purges'],
] as const;

/** Starts each shell with its script, and with a `presage` that records its arguments. */
const SETUP: Readonly<Record<Shell, readonly [command: string, line: string]>> = {
  bash: ['bash --norc -i', 'source bash.script; presage() { echo presage "$@" >> bash.out; }'],
  zsh: [
    'zsh -f -i',
    'autoload compinit; compinit -u -D; source ./zsh.script; presage() { echo presage "$@" >> zsh.out; }',
  ],
  fish: ['fish --no-config -i', 'source fish.script; function presage; echo presage $argv >> fish.out; end'],
};

const directory = scratch(afterAll);
beforeAll(async () => {
  const commands = await allCommands(processIo());
  for (const shell of SHELLS)
    writeFileSync(join(directory, `${shell}.script`), completionScript(shell, commands));
  writeFileSync(join(directory, 'charter.toml'), '');
  mkdirSync(join(directory, 'operator'));
});

describe.each(SHELLS)('Completion in %s', (shell) => {
  it.runIf(installed(shell, 'zsh'))('completes commands, options, choices and files', () => {
    const [command, setup] = SETUP[shell];
    // The module zpty of zsh gives each shell a terminal. A line is typed when the one before it has run.
    const typist = `zmodload zsh/zpty; zpty shell '${command}'; zpty -w shell "$1; touch ${shell}.out"; shift
      await() { until [[ -e ${shell}.out && $(wc -l < ${shell}.out) == $1 ]]; do zpty -rt shell > /dev/null; sleep 0.05; done; sleep 0.2 }
      for line in "$@"; do await $((done++)); zpty -wn shell "$line"$'\\t\\r'; done; await $done; cat ${shell}.out`;
    const env = { ...process.env, HOME: directory, TERM: 'xterm' };
    const args = ['-f', '-c', typist, 'zsh', setup, ...CASES.map(([typed]) => typed)];
    const lines = execFileSync('zsh', args, { cwd: directory, env, encoding: 'utf8', timeout: 60_000 });
    expect(
      lines
        .trim()
        .split('\n')
        .map((line) => line.replace(/\/$/, '')),
    ).toEqual(CASES.map(([, line]) => line));
  });
});
