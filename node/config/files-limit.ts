import { readFileSync } from 'node:fs';
import { attempt } from '../../protocol/core/attempt.ts';

/** Returns how many files this process may have open, or `undefined` if the system does not tell or has no limit. */
export function openFilesLimit(): number | undefined {
  const limits = attempt(() => readFileSync('/proc/self/limits', 'utf8')) ?? '';
  const [, soft] = /^Max open files +(\d+)/m.exec(limits) ?? [];
  return soft === undefined ? undefined : Number(soft);
}
