import { readFileSync } from 'node:fs';
import { availableParallelism, totalmem } from 'node:os';
import { attempt } from '../../protocol/core/attempt.ts';

// Node reads only the limits of the process's own control group. But those of every group above it apply too, such as
// that of a systemd slice or a Kubernetes pod.

const ROOT = '/sys/fs/cgroup';

type ReadText = (path: string) => string;

/** Returns the cores of the machine, or as many as the quota of a control group pays for. */
export const usableCores = (): number => Math.min(availableParallelism(), coresOfCgroups(textOf));

/** Returns the memory of the machine, or the lowest limit of a control group. */
export const machineBytes = (): number =>
  lowest([totalmem(), process.constrainedMemory(), bytesOfCgroups(textOf)]);

/** Returns the number of processes and threads that the control groups allow, which may be infinite. */
export const allowedTasks = (): number => tasksOfCgroups(textOf);

export function coresOfCgroups(read: ReadText): number {
  const quotas = foldersOf('cpu', read).map((folder) => {
    const text =
      read(`${folder}/cpu.max`) ||
      `${read(`${folder}/cpu.cfs_quota_us`)} ${read(`${folder}/cpu.cfs_period_us`)}`;
    const [quota, period] = text.split(' ');
    return Number(quota) / Number(period);
  });
  return Math.max(1, Math.floor(lowest(quotas)));
}

export const bytesOfCgroups = (read: ReadText): number =>
  lowest(
    foldersOf('memory', read).flatMap((folder) =>
      ['max', 'high', 'limit_in_bytes'].map((name) => Number(read(`${folder}/memory.${name}`))),
    ),
  );

export const tasksOfCgroups = (read: ReadText): number =>
  lowest(foldersOf('pids', read).map((folder) => Number(read(`${folder}/pids.max`))));

/** An absent limit reads as 0, −1 or NaN. */
const lowest = (limits: readonly number[]): number => Math.min(...limits.filter((limit) => limit > 0));

/** Returns the folders of the process's group and of those above it. A container sees its own group as the root. */
function foldersOf(controller: 'cpu' | 'memory' | 'pids', read: ReadText): string[] {
  const groups = read('/proc/self/cgroup');
  const v1 = new RegExp(`^\\d+:(?:\\w+,)*${controller}(?:,\\w+)*:(.*)$`, 'm').exec(groups);
  const names = (v1 ?? /^0::(.*)$/m.exec(groups))?.[1]?.split('/') ?? [];
  return names.map((_, depth) => (v1 ? `${ROOT}/${controller}` : ROOT) + names.slice(0, depth + 1).join('/'));
}

function textOf(path: string): string {
  return attempt(() => readFileSync(path, 'utf8')) ?? '';
}
