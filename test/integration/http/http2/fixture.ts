import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { onTestFinished } from 'vitest';
import { freePort } from '../../../support/ports.ts';
import { GREETING, RawClient } from './raw-client.ts';
import { Site } from './site.ts';

/** Connects a client to a site for the duration of a test. The site sees the connection as if ALPN had chosen HTTP/2. */
export async function connectTo(site = new Site(), greeting = GREETING, address = '192.0.2.1') {
  const server = createServer({ noDelay: true });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const client = new RawClient(connect({ port, host: '127.0.0.1', noDelay: true })).send(greeting);
  const [socket] = (await once(server, 'connection')) as [Socket];
  server.close();
  Object.defineProperties(socket, { alpnProtocol: { value: 'h2' }, remoteAddress: { value: address } });
  onTestFinished(() => {
    client.socket.destroy();
    socket.destroy();
    site.slowPath.close();
  });
  return { site, client, socket, served: site.fastPath.serve(socket) };
}
