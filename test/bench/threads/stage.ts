import { execFile } from 'node:child_process';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { type Daemon, startDaemon } from '../../e2e/daemon.ts';
import { startOrigin, type TestOrigin } from '../../e2e/origin.ts';
import { ONE } from '../../integration/http/certificates.ts';

export const BYTES = 10 * 1024;
export const execute = promisify(execFile);

export interface Stage {
  readonly origin: TestOrigin;
  /** Starts a daemon that serves HTTPS. */
  start(threads: number): Promise<Daemon>;
}

/** Runs `measure` with an origin, and stops the daemons that it has started. */
export async function onStage<T>(measure: (stage: Stage) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), 'presage-bench-threads-'));
  const origin = await startOrigin();
  const daemons: Daemon[] = [];
  const pem = join(directory, 'tls.pem');
  await writeFile(pem, `${ONE.certificate}\n${ONE.key}`);
  origin.sizeOf = () => BYTES;
  const start = async (threads: number) => {
    const daemon = await startDaemon(join(directory, String(daemons.length)), [
      ...['--origin', origin.url, '--http-threads', String(threads), '--log-level', 'warn'],
      ...['--http-tls-certificate', pem, '--http-tls-key', pem],
    ]);
    daemons.push(daemon);
    return daemon;
  };
  try {
    return await measure({ origin, start });
  } finally {
    await Promise.all(daemons.map((daemon) => daemon.stop('SIGKILL')));
    await origin.close();
    await rm(directory, { recursive: true, force: true });
  }
}

export const threadsOf = async (daemon: Daemon) => (await daemon.rpc<Result<'status'>>('status')).httpThreads;

/** Options of h2load for each protocol. */
export const HTTP1 = ['--h1', '-c64'];
export const HTTP2 = ['-c32', '-m4'];

/** Requests the paths as fast as possible, and returns the number of responses. `command` ends with h2load's options. */
export async function load(
  daemon: Daemon,
  paths: readonly string[],
  command: readonly string[],
): Promise<number> {
  const [program = '', ...options] = command;
  const { stdout } = await execute(program, [...options, ...paths.map((path) => daemon.ready.http + path)], {
    timeout: 60_000,
  });
  const [, succeeded] = /(\d+) succeeded, 0 failed, 0 errored/.exec(stdout) ?? [];
  if (succeeded === undefined) throw new Error(`h2load reports ${stdout}`);
  return Number(succeeded);
}
