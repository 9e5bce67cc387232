import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { freePort } from '../../../support/ports.ts';
import type { Stage } from '../stage.ts';

export const LOGIN = 'pop:opensesame';

/** Stands for the network behind the proxy, where each name leads to this machine. PoPs use no proxy for a loopback address. */
const network = () =>
  createServer().on('connect', ({ url = '' }, socket) => {
    const server = connect(Number(url.split(':').at(-1)), '127.0.0.1', () => {
      socket.write('HTTP/1.1 200 OK\r\n\r\n');
    });
    pipeline(socket, server, socket, () => undefined);
  });

/** Starts Tinyproxy, which demands `LOGIN` and opens tunnels only to `ports`, under any name. */
export async function startTinyproxy(stage: Stage, ports: readonly number[]) {
  const [folder, port] = [stage.folder('tinyproxy'), await freePort()];
  const [config, log] = [join(folder, 'tinyproxy.conf'), join(folder, 'log')];
  const lines = [`Port ${port}`, 'Listen 127.0.0.1', 'Timeout 600', `LogFile "${log}"`, 'LogLevel Connect'];
  lines.push(`BasicAuth ${LOGIN.replace(':', ' ')}`, ...ports.map((allowed) => `ConnectPort ${allowed}`));
  lines.push(`Upstream http 127.0.0.1:${await stage.listen(network())}`);
  writeFileSync(config, `${lines.join('\n')}\n`);
  await stage.serve(port, 'tinyproxy', ['-d', '-c', config], { signal: 'SIGKILL' });
  return {
    url: `http://127.0.0.1:${port}`,
    /** Returns the targets of all requests for tunnels so far. */
    tunnels: () => [...readFileSync(log, 'utf8').matchAll(/: CONNECT (\S+)/g)].map(([, target]) => target),
  };
}
