import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { attempt } from '../../protocol/core/attempt.ts';

/** `npm run build` writes this file beside the compiled module. */
const RECORD = new URL('commit.txt', import.meta.url);
const CHECKOUT = new URL('../../', import.meta.url);

/** Returns the commit of this program, followed by `.modified` if its files differ. Undefined if it is unknown. */
export function findCommit(): string | undefined {
  if (existsSync(RECORD)) return readFileSync(RECORD, 'utf8').trim() || undefined;
  // Without this check, git would describe any repository above the sources.
  if (!existsSync(new URL('.git', CHECKOUT))) return undefined;
  const args = ['describe', '--always', '--abbrev=7', '--exclude=*', '--dirty=.modified'];
  return attempt(() => execFileSync('git', args, { cwd: CHECKOUT, encoding: 'utf8', stdio: 'pipe' }).trim());
}
