import { spawnSync } from 'node:child_process';
import { PresageError } from '../../../protocol/core/errors.ts';

/** Takes a step of the set-up back. */
export type Undo = () => unknown;

export const refusal = (message: string, remedy: string): PresageError =>
  new PresageError('CONFIG_INVALID', `--service: ${message}`, { remedy });

/** Runs a program of the system. Throws `CONFIG_INVALID` with its message. */
export function run(program: string, ...args: string[]): string {
  const { status, stdout, stderr, error } = spawnSync(program, args, { encoding: 'utf8' });
  if (status === 0) return stdout;
  const message = `${[program, ...args].join(' ')}: ${error?.message ?? stderr.trim()}`;
  throw refusal(message, 'Correct that, and repeat the command.');
}

export const succeeds = (program: string, ...args: string[]): boolean =>
  spawnSync(program, args).status === 0;
