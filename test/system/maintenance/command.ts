import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { runCli } from '../../../node/cli/cli.ts';
import type { Daemon } from '../../e2e/daemon.ts';

/** Runs a command line for a daemon. Returns its exit code and all its output. */
export async function presage({ dataDir }: Daemon, line: string): Promise<{ code: number; output: string }> {
  const stdout = new PassThrough();
  const io = { stdin: new PassThrough(), stdout, stderr: stdout, env: {}, cwd: dataDir };
  const code = await runCli([...line.split(' '), '--data-dir', dataDir], io);
  return { code, output: (await text(stdout.end())).trim() };
}
