import { Readable, Writable } from 'node:stream';
import { runCli } from '../../node/cli/cli.ts';
import type { CommandIo } from '../../node/platform/terminal.ts';

/** Returns the I/O for a command, which appends its output to `printed`. */
export function commandIo(printed: { out: string; err: string }): CommandIo {
  const sink = (stream: 'out' | 'err') =>
    new Writable({
      write(chunk, _encoding, done) {
        printed[stream] += chunk;
        done();
      },
    });
  return { stdin: Readable.from([]), stdout: sink('out'), stderr: sink('err'), env: {}, cwd: process.cwd() };
}

/** Runs `presage` in this process. `printed` has the output so far. */
export function presage(args: readonly string[], io: Partial<CommandIo> = {}) {
  const printed = { out: '', err: '' };
  const finished = runCli(args, { ...commandIo(printed), ...io }).then((code) => ({ code, ...printed }));
  return Object.assign(finished, { printed });
}

/** Runs a command in `cwd`. Returns its exit code, and all that it has printed. */
export async function presageIn(cwd: string, ...args: string[]) {
  const { code, out, err } = await presage(args, { cwd });
  return { code, said: out + err };
}
