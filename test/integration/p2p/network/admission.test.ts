import type { Connection } from '@libp2p/interface';
import { multiaddr } from '@multiformats/multiaddr';
import { afterEach, describe, expect, it } from 'vitest';
import { PEERS_PROTOCOL } from '../../../../node/p2p/network/directory.ts';
import { topicName } from '../../../../node/p2p/network/gossip.ts';
import { PROTOCOLS } from '../../../../node/p2p/network/protocols.ts';
import { ADMIT_FRAME_BYTES } from '../../../../protocol/cluster/membership/admission.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations } from '../../../../protocol/cluster/membership/revocation.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { RAW_PROTOCOLS, RAW_TOPICS } from '../../../support/raw-messages.ts';
import { elapse } from '../../../support/real-time.ts';
import { certify, createOperator, newKey, type Operator, startPop, type TestPop, until } from './cluster.ts';
import { admissionFrame, dial, openAdmission, type RawPeer, startRawPeer } from './raw-peer.ts';

const closing: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  await Promise.all(closing.splice(0).map((close) => close()));
});
const pop = async (operator: Operator, options: Parameters<typeof startPop>[1] = {}): Promise<TestPop> => {
  const started = await startPop(operator, options);
  closing.push(() => started.close());
  return started;
};
const rawPeer = async (options: Parameters<typeof startRawPeer>[0] = {}): Promise<RawPeer> => {
  const started = await startRawPeer(options);
  closing.push(async () => started.stop());
  return started;
};
const firstAddress = (of: TestPop): string => of.addresses()[0] ?? '';

describe('Admission of unauthenticated peers', () => {
  it('denies a peer all other protocols and disconnects it at the deadline', async () => {
    const operator = createOperator();
    const first = await pop(operator);
    const second = await pop(operator, { bootstrap: first.addresses() });
    const received: string[] = [];
    for (const each of [first, second]) {
      each.gossip.subscribe(RAW_TOPICS.notices, (author) => {
        received.push(author);
        return { verdict: 'accept' };
      });
    }
    await until('two PoPs connected', () => first.peers.connected().length === 1);

    const rogue = await rawPeer();
    const topic = topicName(RAW_TOPICS.notices, operator.genesis);
    const overheard: string[] = [];
    rogue.services.pubsub.subscribe(topic);
    rogue.services.pubsub.addEventListener('gossipsub:message', () => overheard.push('message'));
    const connection = await dial(rogue, firstAddress(first));
    const opened = performance.now();

    for (const id of [
      '/meshsub/1.2.0',
      '/ipfs/id/1.0.0',
      ...[...PROTOCOLS, PEERS_PROTOCOL].map(({ id }) => id),
    ]) {
      const stream = await connection.newStream(id).catch(() => undefined);
      if (stream === undefined) continue;
      let bytes = 0;
      stream.addEventListener('message', (event) => {
        bytes += event.data.byteLength;
      });
      await until(`${id} refused`, () => stream.status !== 'open');
      expect(bytes).toBe(0);
    }
    await rogue.services.pubsub.publish(topic, Buffer.from('evil'));
    await first.gossip.publish(RAW_TOPICS.notices, Buffer.from('among ourselves'));
    await until('the admitted peer received it', () => received.length === 1);
    expect(received).toEqual([first.self]);
    expect(overheard).toEqual([]);
    expect(rogue.services.pubsub.getPeers()).toEqual([]);
    expect(rogue.services.pubsub.getSubscribers(topic)).toEqual([]);
    expect(first.peers.connected()).toEqual([second.self]);

    await until('the peer is disconnected', () => connection.status !== 'open');
    expect(performance.now() - opened).toBeGreaterThan(4_000);
    expect(received).toEqual([first.self]);
    await until(
      'the deadline is counted',
      () => first.metrics.total('admissions_total', { result: 'ADMIT_TIMEOUT' }) === 1,
    );
  });

  it('sends the error code to a peer with a certificate of another cluster', async () => {
    const operator = createOperator();
    const other = createOperator();
    const first = await pop(operator);
    const key = newKey();
    const rogue = await rawPeer({ key });
    const connection = await dial(rogue, firstAddress(first));
    const { stream, received } = await openAdmission(connection);
    stream.send(admissionFrame(0, certify(other, key)));
    await until('closed', () => connection.status !== 'open');
    expect(Buffer.concat(received)).toEqual(admissionFrame(2, 'ADMIT_CERTIFICATE'));
    expect(first.peers.connected()).toEqual([]);
  });

  const hostile: [string, (operator: Operator) => Buffer[]][] = [
    ['garbage', () => [Buffer.from('\x00\x10GET / HTTP/1.1\r\n')]],
    ['an oversized frame', () => [Buffer.from([0xff, 0xff, 1, 2, 3])]],
    ['more bytes than a frame', () => [Buffer.alloc(4 * ADMIT_FRAME_BYTES + 1, 0)]],
    ['an OK before its certificate', () => [admissionFrame(1)]],
    ['deep nesting', () => [Buffer.concat([Buffer.from([0, 200]), Buffer.alloc(200, 0x91)])]],
    ['an extension type', () => [Buffer.from([0, 3, 0xd4, 0x01, 0x00])]],
    ['an empty certificate', () => [admissionFrame(0, Buffer.alloc(0))]],
  ];
  it.each(hostile)('immediately disconnects a peer that sends %s', async (_name, frames) => {
    const operator = createOperator();
    const first = await pop(operator);
    const rogue = await rawPeer();
    const connection = await dial(rogue, firstAddress(first));
    const { stream } = await openAdmission(connection);
    for (const frame of frames(operator)) stream.send(frame);
    await until('closed', () => connection.status !== 'open');
    // It was not the deadline that closed it.
    for (const result of ['OK', 'ADMIT_TIMEOUT'])
      expect(first.metrics.total('admissions_total', { result })).toBe(0);
  });

  it('disconnects a peer at the deadline if it sends only half a frame', async () => {
    const first = await pop(createOperator());
    const rogue = await rawPeer();
    const connection = await dial(rogue, firstAddress(first));
    const { stream } = await openAdmission(connection);
    stream.send(Buffer.from([1, 0, 0x92]));
    await until('closed', () => connection.status !== 'open');
    await until(
      'the deadline is counted',
      () => first.metrics.total('admissions_total', { result: 'ADMIT_TIMEOUT' }) === 1,
    );
  });

  it('limits unauthenticated connections to 64, and still admits a PoP', async () => {
    const operator = createOperator();
    const first = await pop(operator);
    const rogues = await Promise.all(Array.from({ length: 5 }, () => rawPeer()));
    const connections: Connection[] = [];
    for (const rogue of rogues) {
      for (let i = 0; i < 14; i += 1) {
        const dialled = rogue.dial(multiaddr(firstAddress(first)), { force: true });
        connections.push(...(await dialled.then((one) => [one]).catch(() => [])));
      }
    }
    await expect
      .poll(() => connections.filter(({ status }) => status === 'open').length)
      .toBeLessThanOrEqual(64);
    const second = await pop(operator, { bootstrap: first.addresses() });
    await until('a PoP is admitted', () => second.peers.connected().length === 1);
  });
});

describe('Admission by certificate', () => {
  /** Expects `first` to reject the dialing peer with `code`. */
  const outcome = async (dialler: TestPop | undefined, first: TestPop, code: string) => {
    await until(`refused with ${code}`, () => first.metrics.total('admissions_total', { result: code }) > 0);
    expect(first.peers.connected()).toEqual([]);
    if (dialler) expect(dialler.peers.connected()).toEqual([]);
    expect(first.metrics.total('admissions_total', { result: 'OK' })).toBe(0);
  };

  it('rejects a certificate of another cluster', async () => {
    const operator = createOperator();
    const first = await pop(operator);
    const second = await pop(createOperator(), { bootstrap: first.addresses() });
    await outcome(second, first, 'ADMIT_CERTIFICATE');
  });

  it('rejects a certificate that belongs to another key', async () => {
    const operator = createOperator();
    const first = await pop(operator);
    const stolen = certify(operator, newKey());
    const rogue = await rawPeer();
    const { stream } = await openAdmission(await dial(rogue, firstAddress(first)));
    stream.send(admissionFrame(0, stolen));
    await outcome(undefined, first, 'ADMIT_IDENTITY');
  });

  it('rejects an expired certificate', async () => {
    const operator = createOperator();
    const first = await pop(operator);
    const key = newKey();
    const rogue = await rawPeer({ key });
    const { stream } = await openAdmission(await dial(rogue, firstAddress(first)));
    stream.send(admissionFrame(0, certify(operator, key, { notBefore: 1, expiry: Date.now() - 1 })));
    await outcome(undefined, first, 'ADMIT_EXPIRED');
  });

  it('disconnects a revoked PoP everywhere and rejects its reconnects', async () => {
    const operator = createOperator();
    const first = await pop(operator);
    const third = await pop(operator, { bootstrap: first.addresses() });
    const second = await pop(operator, { bootstrap: first.addresses() });
    const down: PopId[] = [];
    first.peers.watch((peer, up) => {
      if (!up) down.push(peer);
    });
    await until('all connected', () =>
      [first, second, third].every((each) => each.peers.connected().length === 2),
    );
    const list = issueRevocations(
      {
        genesis: operator.genesis,
        version: 1,
        revoked: [{ pop: second.self, at: Date.now(), reason: 'lost' }],
      },
      operator.key,
    );
    first.revoke(list);
    await until('disconnected', () => !first.peers.connected().includes(second.self));
    expect(down).toEqual([second.self]);
    expect(first.certificateOf(second.self)).toBeUndefined();
    // The peer exchange carries the list to the third PoP.
    await until('disconnected everywhere', () => !third.peers.connected().includes(second.self));
    await elapse(1500, 'silence');
    expect(first.peers.connected()).toEqual([third.self]);
    await expect(
      first.streams.call(second.self, RAW_PROTOCOLS.notices, new Uint8Array(), { deadlineMs: 500 }),
    ).rejects.toMatchObject({ code: 'PEER_UNKNOWN' });
  });

  it('admits a PoP with a valid certificate and exposes its fields', async () => {
    const operator = createOperator();
    const key = newKey();
    const first = await pop(operator);
    const second = await pop(operator, {
      privateKey: key,
      certificate: certify(operator, key, { name: 'fra1', addressesV6: ['2001:db8::7'] }),
      bootstrap: first.addresses(),
    });
    await until('connected', () => first.peers.connected().includes(second.self));
    expect(popIdOf(key)).toBe(second.self);
    expect(first.certificateOf(second.self)).toMatchObject({ name: 'fra1', addressesV6: ['2001:db8::7'] });
  });
});
