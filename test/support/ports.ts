/**
 * Ports for the servers of tests. A port that the kernel chooses belongs to its server only while that listens. After an
 * outage or during a restart, another test can get it, and with it the health probes and retries of the first.
 *
 * So a process claims whole blocks of ports below the ephemeral range, by listening on the first port of each block until
 * it exits. The kernel grants that to one process of the machine, and takes it back after a crash. No port is returned twice.
 */
import { readFileSync } from 'node:fs';
import { createServer, type Server } from 'node:net';

const FIRST_PORT = 10_000;
const BLOCK_PORTS = 64;

/** Returns the first ephemeral port. An outgoing connection could take such a port between check and use. */
function firstEphemeral(): number {
  try {
    return Number(readFileSync('/proc/sys/net/ipv4/ip_local_port_range', 'utf8').split(/\s+/)[0]);
  } catch {
    return 32_768;
  }
}

/** Returns undefined if the port is in use. */
function occupy(host: string, port: number): Promise<Server | undefined> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy()).unref();
    server.once('error', () => resolve(undefined));
    server.listen({ port, host, exclusive: true }, () => resolve(server));
  });
}

/** Yields the ports of one block after another. It starts anywhere, so that a block rests after its process has exited. */
async function* claimPorts(): AsyncGenerator<number, undefined> {
  const end = Math.max(12_000, Math.min(firstEphemeral(), 60_000));
  const blocks = Math.floor((end - FIRST_PORT) / BLOCK_PORTS);
  const start = Math.floor(Math.random() * blocks);
  for (let step = 0; step < blocks; step += 1) {
    const first = FIRST_PORT + BLOCK_PORTS * ((start + step) % blocks);
    if (!(await occupy('127.0.0.1', first))) continue;
    for (let port = first + 1; port < first + BLOCK_PORTS; port += 1) yield port;
  }
}

const claimed = claimPorts();

/** Returns a free TCP port that no other test gets while this process runs, even if nothing listens on it. */
export async function freePort(host = '127.0.0.1'): Promise<number> {
  for (let attempt = 0; attempt < 100; attempt += 1) {
    const { value: port } = await claimed.next();
    if (port === undefined) break;
    // Programs other than tests know nothing of blocks.
    const server = await occupy(host, port);
    if (server) return new Promise((resolve) => server.close(() => resolve(port)));
  }
  throw new Error(`no port is free on ${host}`);
}
