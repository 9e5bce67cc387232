import { execFile } from 'node:child_process';
import type { Log } from '../../protocol/core/ports/log.ts';

/** Tells systemd that the PoP is ready, if its unit has `Type=notify`. */
export function notifyReady(log: Log): void {
  if (process.env.NOTIFY_SOCKET === undefined) return;
  // Node cannot send datagrams to a Unix socket.
  execFile('systemd-notify', ['--ready'], (error) => {
    if (error) log.error('systemd was not told that this PoP is ready; set Type=exec in the unit', { error });
  });
}

/** The exit code that asks for a restart: EX_TEMPFAIL. */
export const RESTART_CODE = 75;

/**
 * Replaces this process by a new run of the same command, with the same id. Returns if the service manager must do that
 * instead, because only it can pass on the sockets that it keeps.
 */
export function startAgain(): void {
  const { env, execPath, execArgv, argv } = process;
  if (env.LISTEN_FDS !== undefined || env.FDSTORE !== undefined) return;
  process.execve?.(execPath, [execPath, ...execArgv, ...argv.slice(1)], { ...env });
}
