import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { VERSION } from '../../../node/platform/version.ts';
import { presage } from '../../support/command.ts';
import { execute, ROOT } from '../../support/package.ts';

it('--version prints the version, and the commit of a git checkout', async () => {
  const head =
    existsSync(join(ROOT, '.git')) &&
    (await execute('git', ['rev-parse', '--short=7', 'HEAD'], { cwd: ROOT }));
  const { out } = await presage(['--version']);
  expect(out.trim().replace(/\.modified$/, '')).toBe(head ? `${VERSION}+${head.stdout.trim()}` : VERSION);
});
