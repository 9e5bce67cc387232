import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../e2e/daemon.ts';
import { canCreateMachines, Machines } from '../support/machines.ts';
import { install, pack, ROOT } from '../support/package.ts';
import { blocksOf } from '../system/docs/page.ts';
import type { BenchResult } from './bench.ts';

/**
 * Follows docs/guides/approving.md on four empty machines (namespaces), and times every command. The machines cannot reach a
 * registry, so npm installs from its cache. The result compares the total with the time that npm alone takes.
 */
const ADDRESSES = { operator: '192.0.2.1', fra1: '192.0.2.10', nyc1: '192.0.2.11', sin1: '192.0.2.12' };
const ORIGIN = `require('node:http').createServer((_, r) => r.setHeader('cache-control', 'max-age=60').end('ok')).listen(9000)`;
const ATTEMPTS = 120;

interface Step {
  readonly machine: string;
  readonly command: string;
  /** Parts of the documented output. The command is repeated until it prints them. */
  readonly expected: readonly string[];
}

export async function run({ json }: { json: boolean }): Promise<BenchResult> {
  if (!canCreateMachines()) throw new Error('this bench needs root, unshare, nsenter and ip');
  const directory = mkdtempSync(join(tmpdir(), 'presage-'));
  const machines = await Machines.create(ADDRESSES);
  try {
    const { path } = await pack(directory);
    await install(path, join(directory, 'cached'));
    for (const name of Object.keys(ADDRESSES)) {
      mkdirSync(join(directory, name));
      copyFileSync(path, join(directory, name, basename(path)));
    }
    const blocks = blocksOf(
      readFileSync(join(directory, 'cached/lib/node_modules/presage/docs/guides/approving.md'), 'utf8'),
    );
    writeFileSync(
      join(directory, 'operator/charter.toml'),
      blocks.find(({ language }) => language === 'toml')!.text,
    );
    machines.start('operator', [process.execPath, '--eval', ORIGIN], { cwd: ROOT, env: process.env });

    const user = new User(machines, directory);
    const runs: number[] = [];
    let peer = 0;
    for (const step of stepsOf(blocks)) {
      const startedAt = performance.now();
      await user.type(step);
      const ms = Math.round(performance.now() - startedAt);
      runs.push(ms);
      if (step.command.startsWith('npm ')) peer += ms;
      (json ? process.stderr : process.stdout).write(
        `${(ms / 1000).toFixed(1).padStart(6)} s  ${step.machine.padEnd(8)}  ${step.command}\n`,
      );
    }
    const ours = runs.reduce((sum, ms) => sum + ms);
    return { name: 'join', unit: 'ms', ours, peer, ratio: ours / peer, runs };
  } finally {
    await machines.close();
    rmSync(directory, { recursive: true, force: true });
  }
}

/** A comment `# on A, B` selects machines. A text block is the output of the command before it. */
function* stepsOf(blocks: ReturnType<typeof blocksOf>): Generator<Step> {
  let selected: string[] = [];
  for (const [index, { language, text }] of blocks.entries()) {
    const lines = language === 'sh' ? text.trim().split('\n') : [];
    const next = blocks[index + 1];
    for (const command of lines) {
      const expected = command === lines.at(-1) && next?.language === 'text' ? next.text.split(/[…\n]/) : [];
      if (command.startsWith('# on ')) selected = command.slice(5).split(', ');
      else yield* selected.map((machine) => ({ machine, command, expected }));
    }
  }
}

/** Types commands, carries tokens between machines, and waits where a person would. */
class User {
  readonly #machines: Machines;
  readonly #directory: string;
  readonly #tokens: string[] = [];
  readonly #joins: Promise<number | null>[] = [];

  constructor(machines: Machines, directory: string) {
    this.#machines = machines;
    this.#directory = directory;
  }

  async type(step: Step, attempt = 1): Promise<void> {
    const { machine, command, expected } = step;
    const cwd = join(this.#directory, machine);
    const PATH = `${cwd}/global/bin:${dirname(process.execPath)}:${process.env.PATH}`;
    const env = { ...process.env, PATH, npm_config_prefix: `${cwd}/global`, npm_config_offline: 'true' };
    const line = command.replace('TOKEN', () => this.#tokens.shift()!).replace(/&$/, '');
    const { output, exited } = this.#machines.start(machine, ['bash', '-c', line], { cwd, env });
    const fail = () => Promise.reject(new Error(`${machine}: ${command}\n${output.stdout}${output.stderr}`));
    if (command.endsWith('&')) return until(command, () => output.stdout.startsWith('ready')).catch(fail);
    if (command.startsWith('presage join')) {
      this.#joins.push(exited);
      return until(command, () => output.stderr.includes('waiting for approval')).catch(fail);
    }
    for (const code of [exited, ...this.#joins.splice(0)]) if ((await code) !== 0) return fail();
    if (command.includes('keys invite')) this.#tokens.push(output.stdout.trim());
    if (expected.every((part) => output.stdout.includes(part))) return;
    await sleep(500);
    return attempt < ATTEMPTS ? this.type(step, attempt + 1) : fail();
  }
}
