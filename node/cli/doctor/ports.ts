import type { Config } from '../../config/config.ts';
import { openFilesLimit } from '../../config/files-limit.ts';
import { printEndpoint } from '../../config/units.ts';
import { type Listener, tryPorts } from '../../daemon/ports.ts';
import { fileShortage } from '../../platform/open-files.ts';
import { type Finding, failure, ok, reasonOf, skipped, warning } from './finding.ts';

/** Checks the configured ports. If the daemon runs, they must be in use; otherwise, they must be free. */
export async function checkPorts(config: Config, running: boolean): Promise<Finding[]> {
  // A running daemon reports its own limit.
  const shortage = !running && fileShortage(openFilesLimit(), config.http.connections);
  const findings = (await tryPorts(config))
    .filter(([{ port }]) => port !== 0)
    .map(([listener, error]) => findingOf(listener, error ? reasonOf(error) : 'free', running));
  return shortage ? [...findings, warning(`in this shell, ${shortage.what}`, shortage.remedy)] : findings;
}

function findingOf(listener: Listener, state: string, running: boolean): Finding {
  const { key, port, protocol } = listener;
  const subject = `${key} ${printEndpoint(listener)} (${protocol})`;
  if (state === 'free') {
    return running
      ? warning(`the daemon does not listen on ${subject}`, 'Restart it with this configuration.')
      : ok(`${subject} is free`);
  }
  if (state === 'EADDRINUSE') {
    const remedy = `Change ${key}, or stop the program that \`ss -tulpn sport = :${port}\` shows.`;
    return running ? ok(`${subject} is open`) : failure(`${subject} is already in use`, remedy);
  }
  if (state === 'EACCES') {
    const remedy =
      'Use the systemd unit of Presage, which grants CAP_NET_BIND_SERVICE, or a port from 1024 on.';
    return running
      ? skipped(`this user cannot test ${subject}`)
      : failure(`${subject} needs a privilege that this user lacks`, remedy);
  }
  if (state === 'EAFNOSUPPORT' && key === 'p2p.listen')
    return skipped(`${subject}: this machine has no IPv6`);
  return failure(`${subject} cannot be used: ${state}`, `Set ${key} to an address of this machine.`);
}
