import { once } from 'node:events';
import { createServer as createHttp } from 'node:http';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import { probePort } from '../../../node/daemon/probes.ts';
import { freePort } from '../../support/ports.ts';

async function listen(server: Server): Promise<number> {
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  return (server.address() as AddressInfo).port;
}

describe('probePort', () => {
  it('tells servers that respond from those that refuse, fail or are mute', async () => {
    const seen: string[] = [];
    const serving = await listen(
      createHttp((request, response) => {
        seen.push(`${request.method} ${request.url}`);
        response.writeHead(404).end();
      }),
    );
    const leaving = await listen(createHttp((_, response) => void response.writeHead(503).end()));
    const mute = await listen(createServer(() => undefined));
    const closed = createServer();
    const gone = await listen(closed);
    await new Promise((done) => closed.close(done));
    const check = (kind: 'tcp' | 'http') =>
      Promise.all(
        [serving, leaving, mute, gone, 0].map((port) =>
          probePort({ kind, address: '127.0.0.1', port }, port === mute ? 500 : 30_000),
        ),
      );
    expect(await check('http')).toEqual(['answered', 'failed', 'timeout', 'failed', 'failed']);
    // A check must not request a resource, which could reach the origin.
    expect(seen).toEqual(['OPTIONS *']);
    expect(await check('tcp')).toEqual(['answered', 'answered', 'answered', 'failed', 'failed']);
    expect(await probePort({ kind: 'http', address: '127.0.0.1', port: serving, needsReady: true })).toBe(
      'failed',
    );
  });
});
