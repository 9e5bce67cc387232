import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import { describe, expect, it, onTestFinished } from 'vitest';
import { freePort } from '../../support/ports.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';
import { startCluster } from '../cluster.ts';
import { type Daemon, scratch, until } from '../daemon.ts';
import { startOrigin } from '../origin.ts';
import { addressesFor } from './resolver.ts';

const ADDRESSES = ['127.0.4.1', '127.0.4.2'];

/** Starts a stand-in for a proxy in front of a PoP, which can fail independently of it. */
async function front(host: string, port: number): Promise<Server> {
  const server = createServer((_, response) => void response.end());
  server.listen(port, host);
  await once(server, 'listening');
  onTestFinished(() => void server.close());
  return server;
}

describe.runIf(hasLoopbackNetwork())('DNS health checks', () => {
  it('routes clients away from a PoP until its front proxy is up', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const [near, far] = ADDRESSES as [string, string];
    const httpPorts = [await freePort(near), await freePort(far)];
    await front(far, httpPorts[1] ?? 0);
    const cluster = await startCluster(scratch(onTestFinished), 2, {
      origin: origin.url,
      addresses: ADDRESSES,
      httpPorts,
      flags: () => ['--dns-check', 'http'],
    });
    onTestFinished(async () => {
      await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    });
    const [, second] = cluster.pops as [Daemon, Daemon];
    // The client is in the region of the first PoP, whose proxy is not running yet.
    const chosen = async () => (await addressesFor(second, 'cdn.test', '10.0.7.0'))[0];
    expect(await chosen()).toBe(far);
    await cluster.meshed();
    expect(await chosen()).toBe(far);
    await front(near, httpPorts[0] ?? 0);
    await until('DNS routes to the nearest PoP', async () => (await chosen()) === near, 60_000);
  });
});
