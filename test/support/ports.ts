import { readFileSync } from 'node:fs';
import { createServer } from 'node:net';

/** Returns the first ephemeral port. An outgoing connection could take such a port between check and use. */
function firstEphemeral(): number {
  try {
    return Number(readFileSync('/proc/sys/net/ipv4/ip_local_port_range', 'utf8').split(/\s+/)[0]);
  } catch {
    return 32_768;
  }
}

/** Ports that were returned. Their servers may not be listening yet. */
const taken = new Set<number>();

/** Returns a free TCP port below the ephemeral range, so that it stays free while a server restarts. */
export async function freePort(host = '127.0.0.1'): Promise<number> {
  const [low, high] = [10_000, Math.max(12_000, Math.min(firstEphemeral(), 60_000))];
  for (let attempt = 0; attempt < 100; attempt += 1) {
    const port = low + Math.floor(Math.random() * (high - low));
    if (taken.has(port)) continue;
    taken.add(port);
    if (await isFree(host, port)) return port;
  }
  throw new Error(`no port is free on ${host}`);
}

function isFree(host: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(false));
    server.listen(port, host, () => server.close(() => resolve(true)));
  });
}
