import { execFileSync } from 'node:child_process';
import { existsSync, statSync } from 'node:fs';
import { expect, it } from 'vitest';

const SCRIPT = `
  import { closeSync, openSync } from 'node:fs';
  import { OpenFiles } from '${new URL('../../../node/platform/open-files.ts', import.meta.url)}';
  const files = new OpenFiles({ count() {} });
  const opened = Array.from({ length: 800 }, () => openSync('/dev/null', 'r'));
  closeSync(opened[0]);
  process.stdout.write(String(files.shortage()));
`;

it.runIf(existsSync('/proc/self/fd') && statSync('/proc/self/fd').size > 0)(
  'files stay short when an early one closes',
  () => {
    const command = ['--nofile=1024', process.execPath, '--input-type=module', '--eval', SCRIPT];
    expect(execFileSync('prlimit', command, { encoding: 'utf8' })).toBe('usual');
  },
);
