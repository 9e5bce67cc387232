import { execFile, spawn } from 'node:child_process';
import { join, resolve } from 'node:path';
import { Readable } from 'node:stream';
import { awaitReady, type Daemon, PRESAGE } from '../../e2e/daemon.ts';
import { presage } from '../../support/command.ts';

export interface Outcome {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** One version of Presage, as an operator uses it. */
export interface Program {
  /** Directory of its sources. */
  readonly root: string;
  run(args: readonly string[], input?: string): Promise<Outcome>;
  /** With `now`, the wall clock of the daemon starts at that time, Unix ms. */
  start(dataDir: string, flags: readonly string[], now?: number): Promise<Daemon>;
}

/** An old release would refuse variables that it does not know. */
const environment = () =>
  Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('PRESAGE_')));

export function programIn(root: string, main = join(root, 'node/presage.ts')): Program {
  return {
    root,
    run: (args, input = '') =>
      new Promise((settle) => {
        const child = execFile(process.execPath, [main, ...args], { env: environment() }, (error, out, err) =>
          settle({ code: error ? Number(error.code ?? 1) : 0, out, err }),
        );
        child.stdin?.on('error', () => undefined).end(input);
      }),
    start(dataDir, flags, now) {
      const clock = now === undefined ? [] : ['--import', join(import.meta.dirname, 'shifted-clock.ts')];
      const child = spawn(process.execPath, [...clock, main, 'start', '--data-dir', dataDir, ...flags], {
        stdio: ['ignore', 'pipe', 'pipe'],
        env: { ...environment(), TEST_CLOCK_SHIFT: String(now === undefined ? 0 : now - Date.now()) },
      });
      return awaitReady(child, dataDir);
    },
  };
}

/** This checkout. Its commands run in the calling process, which saves a start of Node for each. */
export const TODAY: Program = {
  ...programIn(resolve(import.meta.dirname, '../../..'), PRESAGE),
  run: (args, input = '') => presage(args, { stdin: Readable.from([Buffer.from(input)]) }),
};

/** Runs a command with `--json` and returns the first value that it prints. Throws if the command fails. */
export async function jsonOf<T>(program: Program, args: readonly string[], input?: string): Promise<T> {
  const { code, out, err } = await program.run([...args, '--json'], input);
  if (code !== 0) throw new Error(`presage ${args.join(' ')} exited with ${code}: ${err}`);
  return JSON.parse(out.replace(/\n\{.*/s, ''));
}
