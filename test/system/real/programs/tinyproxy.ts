import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../support/ports.ts';
import type { Stage } from '../stage.ts';

export const LOGIN = 'pop:opensesame';

/** Starts Tinyproxy, which demands `LOGIN` and opens tunnels only to `ports`. */
export async function startTinyproxy(stage: Stage, ports: readonly number[]) {
  const [folder, port] = [stage.folder('tinyproxy'), await freePort()];
  const [config, log] = [join(folder, 'tinyproxy.conf'), join(folder, 'log')];
  const lines = [`Port ${port}`, 'Listen 127.0.0.1', 'Timeout 600', `LogFile "${log}"`, 'LogLevel Connect'];
  lines.push(`BasicAuth ${LOGIN.replace(':', ' ')}`, ...ports.map((allowed) => `ConnectPort ${allowed}`));
  writeFileSync(config, `${lines.join('\n')}\n`);
  await stage.serve(port, 'tinyproxy', ['-d', '-c', config], { signal: 'SIGKILL' });
  return {
    url: `http://127.0.0.1:${port}`,
    /** Returns the targets of all requests for tunnels so far. */
    tunnels: () => [...readFileSync(log, 'utf8').matchAll(/: CONNECT (\S+)/g)].map(([, target]) => target),
  };
}
