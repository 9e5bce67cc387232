import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism, cpus } from 'node:os';
import { dirname } from 'node:path';
import { createInterface } from 'node:readline';
import { findCommit } from '../../node/platform/commit.ts';
import { table } from '../../node/platform/terminal.ts';
import { sum } from '../../protocol/core/math/sum.ts';
import { ROOT } from '../support/package.ts';
import { DURATIONS, FAILURES } from './reporter.ts';

// Runs the parts of a suite in order. A failure stops no later part, so one run shows all failures.

export interface Part {
  readonly name: string;
  readonly about: string;
  /** A line for the shell, which runs in the root of the checkout. */
  readonly command: string;
  /** Whether it uses a single core, so that other such parts may run beside it. */
  readonly isSingle?: boolean;
}

export interface Outcome {
  readonly result: 'passed' | 'FAILED';
  readonly seconds: number;
  /** Processor time of the whole machine meanwhile. If the same tests need more of it, the machine is slower or shared. */
  readonly busySeconds: number;
  readonly commit: string | undefined;
}

const SLOWEST_FILES = 15;

const busyMs = (): number => sum(cpus().map(({ times }) => sum(Object.values(times)) - times.idle));

async function run(title: string, { name, command, isSingle }: Part): Promise<Outcome> {
  console.log(`\n=== ${title}: ${name}\n$ ${command}`);
  const [startedAt, busyBefore, commit] = [performance.now(), busyMs(), findCommit()];
  const child = spawn(command, { cwd: ROOT, shell: true, stdio: isSingle ? 'pipe' : 'inherit' });
  for (const input of [child.stdout, child.stderr])
    if (input) createInterface({ input }).on('line', (line) => console.log(`${name}: ${line}`));
  const [status] = await once(child, 'exit');
  const result = status === 0 ? 'passed' : 'FAILED';
  const seconds = Math.round((performance.now() - startedAt) / 1000);
  console.log(`=== ${name} ${result} after ${seconds} s`);
  return { result, seconds, busySeconds: Math.round((busyMs() - busyBefore) / 1000), commit };
}

/** Runs parts, and then prints the slowest files and the failures. Returns whether all have passed. */
export async function runParts(
  title: string,
  parts: readonly Part[],
  ended?: (part: Part, outcome: Outcome) => void,
): Promise<boolean> {
  mkdirSync(dirname(FAILURES), { recursive: true });
  for (const file of [FAILURES, DURATIONS]) writeFileSync(file, '');
  const [startedAt, cores] = [performance.now(), availableParallelism()];
  const running = new Set<Promise<void>>();
  let hasPassed = true;
  for (const part of parts) {
    while (running.size >= (part.isSingle ? cores : 1)) await Promise.race(running);
    const done: Promise<void> = run(title, part).then((outcome) => {
      running.delete(done);
      hasPassed &&= outcome.result === 'passed';
      ended?.(part, outcome);
    });
    running.add(done);
    if (!part.isSingle) await done;
  }
  await Promise.all(running);

  const slowest = [...readFileSync(DURATIONS, 'utf8').matchAll(/^(\d+) (.*)$/gm)]
    .map(([, seconds, file = '']) => [file, Number(seconds)] as const)
    .sort((a, b) => b[1] - a[1]);
  if (slowest.length > 0)
    console.log(`\n${table(['slowest files', '>seconds'], slowest.slice(0, SLOWEST_FILES))}`);
  process.stdout.write(readFileSync(FAILURES));
  const seconds = Math.round((performance.now() - startedAt) / 1000);
  console.log(`\n=== ${title}: ${seconds} s on ${cores} cores of ${cpus()[0]?.model}`);
  return hasPassed;
}
