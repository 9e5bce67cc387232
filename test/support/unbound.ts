import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';

/** Starts unbound with further `settings`, and with the name servers of some zones below `test`. */
export function startUnbound(
  file: string,
  settings: readonly string[],
  zones: Readonly<Record<string, readonly string[]>>,
): void {
  const stubs = Object.entries(zones).flatMap(([zone, servers]) => [
    'stub-zone:',
    `name: "${zone}"`,
    ...servers.map((address) => `stub-addr: ${address}`),
  ]);
  const config = `server:
do-ip6: no
local-zone: "test." nodefault
module-config: "iterator"
username: ""
chroot: ""
pidfile: ""
use-syslog: no
${[...settings, ...stubs].join('\n')}
`;
  writeFileSync(file, config);
  spawn('unbound', ['-d', '-c', file], { stdio: 'ignore' });
}
