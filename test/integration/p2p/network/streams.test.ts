import { connect } from 'node:net';
import type { Connection, Stream } from '@libp2p/interface';
import { multiaddr } from '@multiformats/multiaddr';
import { afterEach, describe, expect, it } from 'vitest';
import { PEERS_PROTOCOL } from '../../../../node/p2p/network/directory.ts';
import { CALL, CANCEL, REFUSED, REPLY } from '../../../../node/p2p/network/frames.ts';
import { topicName } from '../../../../node/p2p/network/gossip.ts';
import { OWN_PROFILE } from '../../../../node/p2p/network/mesh.ts';
import { signPeerRecord } from '../../../../protocol/cluster/membership/peer-record.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import { profileSchema } from '../../../../protocol/cluster/membership/profile.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { PIECE_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';
import { pack } from '../../../../protocol/core/wire/packing.ts';
import { collectGarbage } from '../../../support/collect-garbage.ts';
import { RAW_PROTOCOLS, RAW_TOPICS } from '../../../support/raw-messages.ts';
import { elapse } from '../../../support/real-time.ts';
import { hasLoopbackNetwork } from '../../../support/system.ts';
import {
  certify,
  createOperator,
  NO_TRANSFER,
  newKey,
  type Operator,
  startPop,
  type TestPop,
  until,
} from './cluster.ts';
import { admissionFrame, openAdmission, type RawPeer, startRawPeer } from './raw-peer.ts';

/** Options for calls that should not time out. */
const PATIENT = { deadlineMs: 60_000 };

const closing: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  await Promise.all(closing.splice(0).map((close) => close()));
});

/** Starts a malicious peer with a valid certificate. After admission, tests send raw bytes through it. */
async function attacker(
  operator: Operator,
  victim: TestPop,
  key = newKey(),
): Promise<{
  node: RawPeer;
  connection: Connection;
  self: PopId;
  key: ReturnType<typeof newKey>;
  certificate: Uint8Array;
}> {
  const certificate = certify(operator, key);
  const node = await startRawPeer({ key });
  closing.push(async () => node.stop());
  const connection = await node.dial(multiaddr(victim.addresses()[0] ?? ''));
  const { stream, received } = await openAdmission(connection);
  stream.send(admissionFrame(0, certificate));
  await until('its certificate', () => Buffer.concat(received).length > 100);
  stream.send(admissionFrame(1, pack(profileSchema, OWN_PROFILE)));
  await until('admitted', () => victim.peers.connected().includes(popIdOf(key)));
  return { node, connection, self: popIdOf(key), key, certificate };
}

const pair = async () => {
  const operator = createOperator();
  const victim = await startPop(operator);
  const honest = await startPop(operator, { bootstrap: victim.addresses() });
  closing.push(
    () => victim.close(),
    () => honest.close(),
  );
  await until('connected', () => honest.peers.connected().length === 1);
  return { operator, victim, honest };
};

function frame(length: number, call: number, kind: number, payload: Uint8Array = new Uint8Array()): Buffer {
  const out = Buffer.alloc(9 + payload.length);
  out.writeUInt32BE(length, 0);
  out.writeUInt32BE(call, 4);
  out[8] = kind;
  out.set(payload, 9);
  return out;
}

describe('Network with a malicious client', () => {
  const { charter } = RAW_PROTOCOLS;
  const garbage: [string, Buffer][] = [
    ['a frame above the cap', frame(charter.request.maxBytes + 1, 1, CALL)],
    ['a frame of four gigabytes', frame(0xffff_ffff, 1, CALL)],
    ['an unknown kind', frame(0, 1, 77)],
    ['an unsolicited reply', frame(3, 1, REPLY, Buffer.from('abc'))],
    ['one call number twice', Buffer.concat([frame(0, 5, CALL), frame(0, 5, CALL)])],
    ['a cancellation with a body', frame(4, 1, CANCEL, Buffer.alloc(4))],
  ];
  it.each(garbage)('aborts only the offending stream after %s', async (_name, bytes) => {
    const { operator, victim, honest } = await pair();
    const { connection } = await attacker(operator, victim);
    victim.streams.handle(RAW_PROTOCOLS.charter, async () => {
      await elapse(50, 'slowness');
      return Uint8Array.of(1);
    });
    const stream = await connection.newStream(charter.id);
    stream.send(bytes);
    await until('the stream is aborted', () => stream.status !== 'open');
    expect(victim.metrics.total('errors_total')).toBe(1);
    expect(
      await honest.streams.call(victim.self, RAW_PROTOCOLS.charter, new Uint8Array(), PATIENT),
    ).toHaveLength(1);
    expect(connection.status).toBe('open');
  });

  it('keeps only the two newest connections of one PoP', async () => {
    const operator = createOperator();
    const victim = await startPop(operator);
    closing.push(() => victim.close());
    const { key, connection: first } = await attacker(operator, victim);
    const later = [await attacker(operator, victim, key), await attacker(operator, victim, key)];
    await until('the first connection is closed', () => first.status !== 'open');
    expect(later.map(({ connection }) => connection.status)).toEqual(['open', 'open']);
  });

  it.runIf(hasLoopbackNetwork())('admits a member while silent connections flood the peer port', async () => {
    const operator = createOperator();
    const victim = await startPop(operator);
    const port = Number(victim.addresses()[0]?.split('/')[4]);
    const flood = Array.from({ length: 400 }, (_, n) =>
      connect({ port, host: '127.0.0.1', localAddress: `127.0.1.${1 + (n % 4)}` })
        .on('error', () => undefined)
        .resume(),
    );
    closing.push(
      () => victim.close(),
      async () => flood.map((socket) => socket.destroy()),
    );
    await until('the port is crowded', () => flood.filter(({ closed }) => closed).length >= 100);
    const { self } = await attacker(operator, victim);
    expect(victim.peers.connected()).toEqual([self]);
  });

  it('replies PEER_BUSY to calls above twice the concurrency', async () => {
    const { operator, victim } = await pair();
    const { connection } = await attacker(operator, victim);
    let inProgress = 0;
    const released = Promise.withResolvers<void>();
    victim.streams.handle(RAW_PROTOCOLS.catalogue, async () => {
      inProgress += 1;
      await released.promise;
      return new Uint8Array();
    });
    const allowed = 2 * RAW_PROTOCOLS.catalogue.concurrency;
    const stream = await connection.newStream(RAW_PROTOCOLS.catalogue.id);
    const send = () => {
      for (let call = 1; call <= 40; call += 1) stream.send(frame(0, call, CALL));
    };
    const refused = await collect(stream, send, 40 - allowed);
    expect(refused).toEqual(new Array(40 - allowed).fill(17));
    expect(inProgress).toBe(allowed);
    expect(await collect(stream, released.resolve, allowed)).toEqual(new Array(allowed).fill(REPLY));
    expect(inProgress).toBe(allowed);
  });

  it('stops handling the calls of a peer that does not read the replies', async () => {
    const { operator, victim, honest } = await pair();
    const { connection } = await attacker(operator, victim);
    let answered = 0;
    victim.streams.handle(RAW_PROTOCOLS.charter, async () => {
      answered += 1;
      return new Uint8Array(PIECE_BYTES);
    });
    const stream = await connection.newStream(charter.id);
    stream.pause();
    for (let call = 1; call <= 5_000; call += 1) {
      if (stream.status !== 'open') break;
      stream.send(frame(0, call, CALL));
      if (call % 100 === 0) await elapse(1, 'pace');
    }
    await until('calls are answered', () => answered > 0);
    await elapse(500, 'silence');
    // The stream's window and the limit on calls in progress bound this number.
    expect(answered).toBeLessThan(64);
    expect(
      await honest.streams.call(victim.self, RAW_PROTOCOLS.charter, new Uint8Array(), PATIENT),
    ).toHaveLength(PIECE_BYTES);
  });

  it('rejects forged, foreign and malformed peer records', async () => {
    const { operator, victim, honest } = await pair();
    const { connection, key, certificate, self } = await attacker(operator, victim);
    const stream = await connection.newStream(PEERS_PROTOCOL.id);
    const foreign = createOperator();
    const foreignKey = newKey();
    const honestCertificate = certify(operator, honest.key);
    const at = (address: string) => ({
      addresses: [address],
      transfer: NO_TRANSFER.transfer,
      version: '1.2.3',
    });
    const records = [
      // The honest PoP's certificate with addresses of the attacker's choice, signed by the attacker.
      signPeerRecord(honestCertificate, Date.now() + 1e6, at('/ip4/127.0.0.1/tcp/1'), key),
      signPeerRecord(certify(foreign, foreignKey), Date.now(), at('/ip4/127.0.0.1/tcp/1'), foreignKey),
      signPeerRecord(certificate, Date.now(), at('/ip4/127.0.0.1/tcp/1/p2p-circuit'), key),
      Buffer.from('garbage'),
    ];
    const requests = records.map((record, at) => {
      const request = encode([[record], null]);
      return frame(request.length, at + 1, CALL, request);
    });
    const kinds = await collect(stream, () => stream.send(Buffer.concat(requests)), records.length);
    expect(kinds).toEqual(records.map(() => REPLY));
    expect(victim.metrics.total('errors_total', { code: 'ADMIT_CERTIFICATE' })).toBe(4);
    expect([...victim.known()].sort()).toEqual([honest.self, self].sort());
    await elapse(1200, 'silence');
    expect(victim.peers.connected()).toContain(honest.self);
  });

  it('drops gossip that is oversized or whose author has no certificate', async () => {
    const { operator, victim, honest } = await pair();
    const { node, connection } = await attacker(operator, victim);
    const received: PopId[] = [];
    victim.gossip.subscribe(RAW_TOPICS.notices, (author) => {
      received.push(author);
      return { verdict: 'accept' };
    });
    const topic = topicName(RAW_TOPICS.notices, operator.genesis);
    node.services.pubsub.subscribe(topic);
    await node.services.identify.identify(connection);
    await until('the subscription is known', () => node.services.pubsub.getSubscribers(topic).length > 0);

    const outsider = await startRawPeer();
    closing.push(async () => outsider.stop());
    outsider.services.pubsub.subscribe(topic);
    await outsider.dial(node.getMultiaddrs()[0]!);
    await until('the outsider is in the mesh of the attacker', () =>
      node.services.pubsub.getSubscribers(topic).some((peer) => peer.equals(outsider.peerId)),
    );
    // Gossipsub builds its mesh over several heartbeats and loses earlier messages, so publish until one arrives.
    const insist = (message: string, publish: () => Promise<unknown>, arrived: () => boolean) =>
      expect.poll(async () => arrived() || publish().then(arrived), { message, interval: 300 }).toBe(true);
    const verdicts = (verdict: string) => victim.metrics.total('gossip_received_total', { verdict });
    await insist(
      'an author without a certificate is ignored',
      () => outsider.services.pubsub.publish(topic, Buffer.from('through an attacker')),
      () => verdicts('ignore') > 0,
    );
    await insist(
      'an oversized message is rejected',
      () => node.services.pubsub.publish(topic, new Uint8Array(RAW_TOPICS.notices.message.maxBytes + 1)),
      () => verdicts('reject') > 0,
    );
    expect(received).toEqual([]);
    await insist(
      'an honest message is delivered',
      () => honest.gossip.publish(RAW_TOPICS.notices, Buffer.from('honest')),
      () => received.includes(honest.self),
    );
  });
});

describe('Network with a malicious server', () => {
  const { id, reply } = RAW_PROTOCOLS.charter;
  const answers: [string, (call: number) => Buffer, string][] = [
    ['an oversized reply', (call) => frame(reply.maxBytes + 1, call, REPLY), 'WIRE_TOO_LARGE'],
    ['an unknown kind', (call) => frame(0, call, 99), 'WIRE_SCHEMA'],
    ['a request frame', (call) => frame(0, call, CALL), 'WIRE_SCHEMA'],
    ['an oversized error', (call) => frame(100_000, call, REFUSED), 'WIRE_TOO_LARGE'],
    ['a reply to another call', (call) => frame(3, call + 1, REPLY, Buffer.from('abc')), 'PEER_TIMEOUT'],
    ['half a reply', (call) => frame(1000, call, REPLY, Buffer.from('abc')), 'PEER_TIMEOUT'],
  ];
  it.each(answers)('fails the call but recovers after %s', async (name, answer, code) => {
    const { operator, victim } = await pair();
    const { node, self } = await attacker(operator, victim);
    let asked = 0;
    const serve = (stream: Stream) => {
      stream.addEventListener('message', (event) => {
        const bytes = Buffer.from(event.data.subarray());
        for (let at = 0; at + 9 <= bytes.length; at += 9 + bytes.readUInt32BE(at)) {
          if (bytes[at + 8] !== CALL) continue;
          asked += 1;
          const call = bytes.readUInt32BE(at + 4);
          if (name === 'half a reply' && asked === 2) continue;
          stream.send(asked === 1 ? answer(call) : frame(2, call, REPLY, Buffer.from('ok')));
        }
      });
    };
    await node.handle(id, serve);
    const deadlineMs = code === 'PEER_TIMEOUT' ? 1_500 : PATIENT.deadlineMs;
    const first = victim.streams.call(self, RAW_PROTOCOLS.charter, new Uint8Array(), { deadlineMs });
    await expect(first).rejects.toMatchObject({ code });
    // The incomplete frame blocks the stream until it counts as stalled.
    if (name === 'half a reply') {
      await elapse(1_800, 'expiry');
      await expect(
        victim.streams.call(self, RAW_PROTOCOLS.charter, new Uint8Array(), { deadlineMs: 300 }),
      ).rejects.toMatchObject({ code: 'PEER_TIMEOUT' });
    }
    const second = await victim.streams.call(self, RAW_PROTOCOLS.charter, new Uint8Array(), PATIENT);
    expect(Buffer.from(second).toString()).toBe('ok');
  });

  it('replaces a stream that the peer does not read, with bounded memory', async () => {
    const { operator, victim } = await pair();
    const { node, self } = await attacker(operator, victim);
    let streams = 0;
    await node.handle(RAW_PROTOCOLS.notices.id, (stream) => {
      streams += 1;
      stream.pause();
    });
    collectGarbage();
    const before = process.memoryUsage().arrayBuffers;
    const request = new Uint8Array(RAW_PROTOCOLS.notices.request.maxBytes);
    for (let i = 0; i < 12 || (streams < 2 && i < 200); i += 1) {
      const calls = Array.from({ length: RAW_PROTOCOLS.notices.concurrency }, () =>
        victim.streams.call(self, RAW_PROTOCOLS.notices, request.slice(), { deadlineMs: 100 }),
      );
      for (const outcome of await Promise.allSettled(calls)) expect(outcome.status).toBe('rejected');
    }
    expect(streams).toBeGreaterThan(1);
    // The limit allows for the requests of two streams and for buffers of earlier tests.
    collectGarbage();
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(100 << 20);
  });

  it('fails a call before its deadline if the peer rejects, closes or resets the stream', async () => {
    const { operator, victim } = await pair();
    const { node, self } = await attacker(operator, victim);
    const call = () =>
      victim.streams.call(self, RAW_PROTOCOLS.charter, new Uint8Array(), { deadlineMs: 100_000 });
    await expect(call()).rejects.toMatchObject({ code: 'PEER_REFUSED' });
    await node.handle(id, (stream) => void stream.close());
    await expect(call()).rejects.toMatchObject({ code: 'PEER_UNKNOWN' });
    await node.unhandle(id);
    await node.handle(id, (stream) => stream.abort(new Error('no')));
    await expect(call()).rejects.toMatchObject({ code: 'PEER_UNKNOWN' });
  });
});

/** Returns the kinds of the received frames, after `count` frames. */
async function collect(stream: Stream, send: () => void, count: number): Promise<number[]> {
  const bytes: Buffer[] = [];
  stream.addEventListener('message', (event) => {
    bytes.push(Buffer.from(event.data.subarray()));
  });
  send();
  const kinds = () => {
    const all = Buffer.concat(bytes);
    const found: number[] = [];
    for (let at = 0; at + 9 <= all.length; at += 9 + all.readUInt32BE(at)) found.push(all[at + 8] ?? -1);
    return found;
  };
  await until('answers', () => kinds().length >= count);
  return kinds();
}
