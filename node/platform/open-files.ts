import { readFileSync } from 'node:fs';
import { attempt } from '../../protocol/core/attempt.ts';

/** Descriptors for everything but clients: origins, peers, the store and threads. */
const OTHER_FILES = 2_048;

/** Returns how many files this process may have open, or `undefined` if the system does not tell or has no limit. */
export function openFilesLimit(): number | undefined {
  const limits = attempt(() => readFileSync('/proc/self/limits', 'utf8')) ?? '';
  const [, soft] = /^Max open files +(\d+)/m.exec(limits) ?? [];
  return soft === undefined ? undefined : Number(soft);
}

/** Returns the problem and its remedy if a limit of open files is too low for `http.connections`. */
export function fileShortage(
  limit: number | undefined,
  connections: number,
): { what: string; remedy: string } | undefined {
  const needed = connections + Math.min(connections, OTHER_FILES);
  if (limit === undefined || limit >= needed) return undefined;
  const fitting = Math.max(Math.floor(limit / 2), limit - OTHER_FILES);
  return {
    what: `the limit of open files is ${limit}, but http.connections = ${connections} needs ${needed}`,
    remedy: `Raise it with LimitNOFILE in the systemd unit or \`ulimit -n\`, or lower http.connections to ${fitting}.`,
  };
}
