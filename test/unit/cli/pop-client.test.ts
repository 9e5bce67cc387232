import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { remoteDirectory } from '../../../node/cli/pop-client.ts';
import { scratch } from '../../e2e/daemon.ts';
import { commandIo } from '../../support/command.ts';

it('a command goes to the cluster until a PoP has used the data directory of this machine', () => {
  const cwd = scratch(onTestFinished);
  const io = { ...commandIo({ out: '', err: '' }), cwd, env: {} };
  writeFileSync(join(cwd, 'operator.key'), '');
  mkdirSync(join(cwd, '.presage/.cache'), { recursive: true });
  expect(remoteDirectory({}, io)).toBe(cwd);
  mkdirSync(join(cwd, '.presage/db'));
  expect(remoteDirectory({}, io)).toBeUndefined();
});
