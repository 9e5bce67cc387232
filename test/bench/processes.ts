import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { cpus } from 'node:os';

/** Clock ticks per second on Linux (`getconf CLK_TCK`). */
const CLOCK_TICKS = 100;

/** Returns the CPU seconds that a process and its descendants, such as nginx workers, have used. */
export async function cpuSeconds(pid: number | undefined): Promise<number> {
  let ticks = 0;
  for (const each of family(pid)) {
    // Fields 14 and 15 of proc(5). Field 2 is the name, which may contain spaces and parentheses.
    const stat = read(`${each}/stat`);
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    ticks += Number(fields[11] ?? 0) + Number(fields[12] ?? 0);
  }
  return ticks / CLOCK_TICKS;
}

/** Returns the CPU seconds of the first thread of a process. */
export const mainThreadSeconds = async (pid: number | undefined): Promise<number> =>
  Number.parseInt(read(`${pid}/task/${pid}/schedstat`), 10) / 1e9;

/** Like `cpuSeconds`, but exact to the nanosecond. It misses threads that have ended. */
export async function runSeconds(pid: number | undefined): Promise<number> {
  let nanoseconds = 0;
  for (const each of family(pid))
    for (const text of readThreads(each, 'schedstat')) nanoseconds += Number.parseInt(text || '0', 10);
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
  for (const each of family(pid)) {
    const status = read(`${each}/status`);
    kib += Number(/^VmRSS:\s+(\d+)/m.exec(status)?.[1] ?? 0);
  }
  return Math.round(kib / 1024);
}

/** A process and its descendants, whichever of its threads started them. */
function family(pid: number | undefined): number[] {
  if (pid === undefined) return [];
  const members = [pid];
  for (const member of members)
    for (const children of readThreads(member, 'children'))
      members.push(...children.split(' ').filter(Boolean).map(Number));
  return members;
}

/** Reads a file of each thread of a process. */
function readThreads(pid: number, name: string): string[] {
  try {
    return readdirSync(`/proc/${pid}/task`).map((id) => read(`${pid}/task/${id}/${name}`));
  } catch {
    return [];
  }
}

/** Reads a file below /proc, which is empty if its thread has ended. It blocks, so that a busy caller does not sample late. */
function read(path: string): string {
  try {
    return readFileSync(`/proc/${path}`, 'utf8');
  } catch {
    return '';
  }
}

/** Prints a progress line to stderr. */
export const say = (line: string): void => void process.stderr.write(`${line}\n`);
