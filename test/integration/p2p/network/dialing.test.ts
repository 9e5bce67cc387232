import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import { openTransport } from '../../../../node/p2p/operator/transport.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import { freePort } from '../../../support/ports.ts';
import { RAW_PROTOCOLS } from '../../../support/raw-messages.ts';
import { createOperator, newKey, startPop } from './cluster.ts';

/** Starts a peer that accepts connections and says nothing, so that each dial lasts until its own timeout. */
async function mutePeer() {
  const sockets: Socket[] = [];
  const server = createServer((socket) => void sockets.push(socket.on('error', () => undefined).resume()));
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  const id = popIdOf(newKey());
  return { id, address: `/ip4/127.0.0.1/tcp/${port}/p2p/${id}` };
}

describe('A call to a peer that is still being dialed', () => {
  const single = RAW_PROTOCOLS.name;
  it.each([
    ['one version', single],
    ['several versions', { ...single, older: [single] }],
  ])('ends with its deadline or its signal, for a protocol with %s', async (_, protocol) => {
    const peer = await mutePeer();
    const pop = await startPop(createOperator(), { bootstrap: [peer.address] });
    onTestFinished(() => pop.close());
    const call = (deadlineMs: number, signal = new AbortController().signal) =>
      pop.streams.call(peer.id, protocol, new Uint8Array(), { deadlineMs, signal }).catch(({ code }) => code);
    // A call that has waited for the end of the dial fails with `PEER_UNKNOWN`.
    expect(
      await Promise.all([call(1), call(60_000, AbortSignal.timeout(1)), call(60_000, AbortSignal.abort())]),
    ).toEqual(['PEER_TIMEOUT', 'CANCELLED', 'CANCELLED']);
  });

  it('of the operator ends with its deadline, also behind the dial of another call', async () => {
    const { address } = await mutePeer();
    const transport = await openTransport(newKey());
    onTestFinished(() => transport.close());
    const call = (timeoutMs: number) =>
      transport.send(address, [new Uint8Array(), new Uint8Array()], timeoutMs).catch(() => timeoutMs);
    expect(await Promise.race([call(60_000), call(1)])).toBe(1);
  });
});
