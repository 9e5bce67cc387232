import { randomBytes } from 'node:crypto';
import { connect } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { collectGarbage } from '../../../support/collect-garbage.ts';
import { elapse } from '../../../support/real-time.ts';
import { settled } from '../../../support/step-clock.ts';
import { createOperator, startPop, type TestPop, until } from './cluster.ts';
import { dial, type RawPeer, startRawPeer } from './raw-peer.ts';

const pops: TestPop[] = [];
const rawPeers: RawPeer[] = [];
afterEach(async () => {
  await Promise.all([
    ...pops.splice(0).map((pop) => pop.close()),
    ...rawPeers.splice(0).map((s) => s.stop()),
  ]);
});
const start = async (...args: Parameters<typeof startPop>) => {
  const pop = await startPop(...args);
  pops.push(pop);
  return pop;
};
const portOf = (pop: TestPop) => Number(/\/tcp\/(\d+)/.exec(pop.addresses()[0] ?? '')?.[1]);

/** Sends bytes to a port. Closes the connection immediately, or after 300 ms with `stay`. */
function sendRaw(port: number, bytes: Uint8Array, stay: boolean): Promise<void> {
  return new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1', () => {
      socket.write(bytes, () => {
        if (!stay) socket.destroy();
      });
    });
    socket.on('error', () => undefined);
    socket.on('close', () => resolve());
    void elapse(300, 'pace').then(() => socket.destroy());
  });
}

describe('libp2p listener', () => {
  const MULTISTREAM = Buffer.from('\x13/multistream/1.0.0\n');
  const hostile: [string, () => Uint8Array][] = [
    ['nothing', () => new Uint8Array()],
    ['random bytes', () => randomBytes(10_000)],
    ['HTTP', () => Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n')],
    ['multistream, then random bytes', () => Buffer.concat([MULTISTREAM, randomBytes(5_000)])],
    [
      'multistream with a huge length',
      () => Buffer.concat([MULTISTREAM, Buffer.from([0xff, 0xff, 0xff, 0x7f])]),
    ],
    [
      'TLS, then random bytes',
      () => Buffer.concat([MULTISTREAM, Buffer.from('\x0b/tls/1.0.0\n'), randomBytes(5_000)]),
    ],
    [
      'TLS, then a broken ClientHello',
      () =>
        Buffer.concat([
          MULTISTREAM,
          Buffer.from('\x0b/tls/1.0.0\n\x16\x03\x01\xff\xff\x01'),
          randomBytes(500),
        ]),
    ],
    [
      'Noise, then random bytes',
      () => Buffer.concat([MULTISTREAM, Buffer.from('\x07/noise\n'), randomBytes(5_000)]),
    ],
  ];
  it('keeps admitting PoPs after malformed handshakes', async () => {
    const operator = createOperator();
    const victim = await start(operator);
    for (const [, bytes] of hostile) {
      await Promise.all([0, 1, 2, 3].map((i) => sendRaw(portOf(victim), bytes(), i % 2 === 0)));
    }
    const second = await start(operator, { bootstrap: victim.addresses() });
    await until('a PoP is admitted', () => victim.peers.connected().includes(second.self));
  });

  it('survives random bytes inside an encrypted connection', async () => {
    const operator = createOperator();
    const victim = await start(operator);
    const rogue = await startRawPeer();
    rawPeers.push(rogue);
    for (let i = 0; i < 20; i += 1) {
      const connection = await dial(rogue, victim.addresses()[0] ?? '');
      const raw = connection as unknown as { maConn: { send(bytes: Uint8Array): boolean } };
      raw.maConn.send(randomBytes(1 + i * 50));
      // A header with a valid version reaches deeper into the yamux parser.
      raw.maConn.send(Buffer.concat([Buffer.from([0, i % 5, 0, i % 16]), randomBytes(8)]));
      await elapse(20, 'pace');
      await connection.close().catch(() => undefined);
    }
    const second = await start(operator, { bootstrap: victim.addresses() });
    await until('a PoP is admitted', () => victim.peers.connected().includes(second.self));
    expect(victim.peers.connected()).toEqual([second.self]);
  });

  it('uses bounded memory while a peer rapidly opens and resets streams', async () => {
    const operator = createOperator();
    const victim = await start(operator);
    const rogue = await startRawPeer();
    rawPeers.push(rogue);
    const connection = await dial(rogue, victim.addresses()[0] ?? '');
    collectGarbage();
    const before = process.memoryUsage();
    const openings: Promise<void>[] = [];
    for (let i = 0; i < 300 && connection.status === 'open'; i += 1) {
      const opened = connection.newStream('/presage/chunk/1').then(
        (stream) => stream.abort(new Error('no')),
        () => undefined,
      );
      openings.push(opened);
      if (i % 30 === 0) await opened;
    }
    await Promise.all(openings);
    await settled();
    collectGarbage();
    const after = process.memoryUsage();
    const held = ({ heapUsed, external }: NodeJS.MemoryUsage) => heapUsed + external;
    expect(held(after) - held(before)).toBeLessThan(20 << 20);
    const second = await start(operator, { bootstrap: victim.addresses() });
    await until('a PoP is admitted', () => victim.peers.connected().includes(second.self));
  });
});
