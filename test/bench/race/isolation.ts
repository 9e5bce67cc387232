import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { WITHOUT_PRIORITY } from '../../support/priority.ts';
import { available, installed, PATH } from '../../support/programs.ts';
import type { Outcome, Plan } from './plan.ts';

const MEETING = 'meeting';

/** Whether this machine can run a race. */
export const canRace = (): boolean =>
  installed('nginx', 'ip', 'unshare') &&
  available('root with /dev/net/tun', process.getuid?.() === 0 && existsSync('/dev/net/tun'));

/**
 * Runs a program as the first process of new namespaces for processes, mounts and the network. When that process ends, for
 * whatever reason, the kernel ends all servers and removes their devices and files. Nothing has a name outside, so
 * several races can run side by side, and none can reach another host. The program's `meet` waits for `barrier`.
 */
export async function runIsolated<Task extends object, Result>(
  program: string,
  task: Task,
  signal?: AbortSignal,
  barrier?: () => Promise<void>,
): Promise<Result> {
  const namespaces = ['--net', '--pid', '--fork', '--kill-child', '--mount-proc'];
  const child = spawn('unshare', [...namespaces, process.execPath, program], {
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    serialization: 'advanced',
    env: { ...process.env, PATH },
    killSignal: 'SIGKILL',
    signal,
  });
  let outcome: Result | undefined;
  child.on('message', async (message: Result | typeof MEETING) => {
    if (message === MEETING) {
      await barrier?.();
      child.send(MEETING);
    } else outcome = message;
  });
  child.send(task);
  const [code] = await once(child, 'close');
  if (!outcome) throw new Error(`the race ended without a result, with exit code ${code}`);
  return outcome;
}

/** Runs a program for each task at the same time, in separate namespaces. If one fails, all end. */
export function runTogether<Task extends object, Result>(
  program: string,
  tasks: readonly Task[],
): Promise<Result[]> {
  const waiting: (() => void)[] = [];
  const barrier = (): Promise<void> =>
    new Promise((resolve) => {
      if (waiting.push(resolve) === tasks.length) for (const release of waiting.splice(0)) release();
    });
  const end = new AbortController();
  const runs = tasks.map((task) => runIsolated<Task, Result>(program, task, end.signal, barrier));
  return Promise.all(runs).finally(() => end.abort());
}

/** Waits until all programs of `runTogether` have called it. */
export async function meet(): Promise<void> {
  process.send?.(MEETING);
  await once(process, 'message');
}

export const runPlan = (plan: Plan, signal?: AbortSignal): Promise<Outcome> =>
  runIsolated(join(import.meta.dirname, 'track.ts'), plan, signal);

/** Stores are in memory, so that the contenders do not wait for each other's writes to one disk. */
export const SCRATCH = '/dev/shm';
export const mountScratch = (): void => void execFileSync('mount', ['-t', 'tmpfs', 'race', SCRATCH]);

/** The other end of `runIsolated`. */
export async function serveIsolated<Task, Result>(work: (task: Task) => Promise<Result>): Promise<void> {
  // Anywhere else, the program would change the routes and mounts of the machine.
  if (process.pid !== 1 || !process.send) throw new Error('start this program with: npm run bench');
  process.on('disconnect', () => process.exit(1));
  const [task] = await once(process, 'message');
  process.send(await work(task), () => process.exit(0));
}

/** Arguments of `setpriv`. */
export const NODE_WITHOUT_PRIORITY: readonly string[] = [...WITHOUT_PRIORITY, process.execPath];
