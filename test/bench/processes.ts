import { execFileSync } from 'node:child_process';
import { readdir, readFile } from 'node:fs/promises';
import { cpus } from 'node:os';

/** Clock ticks per second on Linux (`getconf CLK_TCK`). */
const CLOCK_TICKS = 100;

/** Returns the CPU seconds that a process and its descendants, such as nginx workers, have used. */
export async function cpuSeconds(pid: number | undefined): Promise<number> {
  let ticks = 0;
  for (const each of await family(pid)) {
    // Fields 14 and 15 of proc(5). Field 2 is the name, which may contain spaces and parentheses.
    const stat = await readFile(`/proc/${each}/stat`, 'utf8').catch(() => '');
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    ticks += Number(fields[11] ?? 0) + Number(fields[12] ?? 0);
  }
  return ticks / CLOCK_TICKS;
}

/** Returns the CPU seconds of the first thread of a process. */
export const mainThreadSeconds = async (pid: number | undefined): Promise<number> =>
  Number.parseInt(await readFile(`/proc/${pid}/task/${pid}/schedstat`, 'utf8'), 10) / 1e9;

/** Like `cpuSeconds`, but exact to the nanosecond. It misses threads that have ended. */
export async function runSeconds(pid: number | undefined): Promise<number> {
  let nanoseconds = 0;
  for (const each of await family(pid))
    for (const thread of await readdir(`/proc/${each}/task`).catch(() => []))
      nanoseconds += Number.parseInt(
        await readFile(`/proc/${each}/task/${thread}/schedstat`, 'utf8').catch(() => '0'),
        10,
      );
  return nanoseconds / 1e9;
}

/** Returns a function that tells how busy the processors have been since this call. */
export function watchProcessors(): () => { busy: number; own: number } {
  const idleMs = () => cpus().reduce((sum, { times }) => sum + times.idle, 0) / cpus().length;
  const before = { idleMs: idleMs(), usage: process.cpuUsage(), at: performance.now() };
  return () => {
    const elapsedMs = performance.now() - before.at;
    const { user, system } = process.cpuUsage(before.usage);
    return { busy: 1 - (idleMs() - before.idleMs) / elapsedMs, own: (user + system) / 1000 / elapsedMs };
  };
}

/** Moves all threads of a process to one core. */
export const pin = (pid: number | undefined, core: number) =>
  execFileSync('taskset', ['--all-tasks', '--pid', '--cpu-list', String(core), String(pid)]);

/** Returns the resident memory of a process and its descendants. Shared pages count once per process. */
export async function residentMiB(pid: number | undefined): Promise<number> {
  let kib = 0;
  for (const each of await family(pid)) {
    const status = await readFile(`/proc/${each}/status`, 'utf8').catch(() => '');
    kib += Number(/^VmRSS:\s+(\d+)/m.exec(status)?.[1] ?? 0);
  }
  return Math.round(kib / 1024);
}

/** A process and its descendants, whichever of its threads started them. */
async function family(pid: number | undefined): Promise<number[]> {
  if (pid === undefined) return [];
  const members = [pid];
  for (const member of members) {
    for (const thread of await readdir(`/proc/${member}/task`).catch(() => [])) {
      const children = await readFile(`/proc/${member}/task/${thread}/children`, 'utf8').catch(() => '');
      members.push(...children.split(' ').filter(Boolean).map(Number));
    }
  }
  return members;
}

/** Prints a progress line to stderr. */
export const say = (line: string): void => void process.stderr.write(`${line}\n`);
