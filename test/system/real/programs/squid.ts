import { chmodSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { freePort } from '../../../support/ports.ts';
import { type Stage, writeFiles } from '../stage.ts';

/** Starts Squid, which opens tunnels only to these servers. Only it knows their names, which all lead to this machine. */
export async function startSquid(stage: Stage, servers: readonly URL[]) {
  const [folder, port] = [stage.folder('squid'), await freePort()];
  const names = servers.map(({ hostname }) => hostname).join(' ');
  writeFiles(folder, {
    hosts: `127.0.0.1 ${names}\n`,
    'squid.conf': `http_port 127.0.0.1:${port}
      hosts_file ${folder}/hosts
      dns_nameservers 127.0.0.1
      acl names dstdomain -n ${names}
      acl ports port ${servers.map((server) => server.port).join(' ')}
      http_access allow CONNECT names ports
      http_access deny all
      access_log none
      cache_log /dev/null
      pid_filename none
      pinger_enable off
      visible_hostname squid.test
      cache_mem 0 MB\n`,
  });
  // Squid gives up the rights of root.
  for (const path of [dirname(folder), folder]) chmodSync(path, 0o755);
  await stage.serve(port, 'squid', ['-N', '-d', '1', '-f', join(folder, 'squid.conf')], {
    signal: 'SIGKILL',
  });
  return { url: `http://127.0.0.1:${port}` };
}
