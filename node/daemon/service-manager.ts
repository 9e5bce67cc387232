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
