import { once } from 'node:events';
import { createServer } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { BROADCAST_PROTOCOL } from '../../../../node/p2p/network/broadcast.ts';
import { startNetwork } from '../../../../node/p2p/network/network.ts';
import { signPeerRecord } from '../../../../protocol/cluster/membership/peer-record.ts';
import { popIdOf } from '../../../../protocol/cluster/membership/pop-key.ts';
import { LONG } from '../../../support/long.ts';
import { freePort } from '../../../support/ports.ts';
import { RAW_PROTOCOLS, RAW_TOPICS } from '../../../support/raw-messages.ts';
import { elapse } from '../../../support/real-time.ts';
import {
  certify,
  createOperator,
  NO_TRANSFER,
  newKey,
  realClock,
  recorder,
  startPop,
  systemRandom,
  type TestPop,
  testLog,
  until,
} from './cluster.ts';

const closing = new Set<TestPop>();
afterEach(async () => {
  await Promise.all([...closing].map((pop) => pop.close()));
  closing.clear();
});
const start = async (...args: Parameters<typeof startPop>): Promise<TestPop> => {
  const pop = await startPop(...args);
  closing.add(pop);
  return pop;
};
/** Starts `atOnce` PoPs at a time. They share one event loop, in which too many handshakes would all miss their deadline. */
const cluster = async (count: number, atOnce = count): Promise<TestPop[]> => {
  const operator = createOperator();
  const first = await start(operator);
  const all = [first];
  while (all.length < count) {
    const length = Math.min(atOnce, count - all.length);
    const starts = Array.from({ length }, () => start(operator, { bootstrap: first.addresses() }));
    all.push(...(await Promise.all(starts)));
    const isMeshed = () => all.every((pop) => pop.peers.connected().length === all.length - 1);
    await until(`a full mesh of ${all.length}`, isMeshed, 100_000);
  }
  return all;
};

/** Ends the next `count` connections to a port, and leaves it closed. */
async function failDials(port: number, count: number): Promise<void> {
  const server = createServer((socket) => {
    socket.destroy();
    if (--count === 0) server.close();
  });
  await once(server.listen(port, '127.0.0.1'), 'close');
}

describe('Mesh', () => {
  it('discovers all of eight PoPs from one bootstrap address', async () => {
    const all = await cluster(8);
    for (const pop of all) {
      expect(new Set(pop.known())).toEqual(
        new Set(all.filter((other) => other !== pop).map(({ self }) => self)),
      );
    }
  });

  it('connects fifteen PoPs that start together', LONG, async () => {
    const all = await cluster(15);
    expect(all.map((pop) => pop.known().length)).toEqual(all.map(() => 14));
  });

  it('delivers gossip among fifteen PoPs that share one address', { ...LONG, timeout: 300_000 }, async () => {
    const all = await cluster(15, 2);
    const received = new Map<string, Set<string>>();
    for (const pop of all) {
      pop.gossip.subscribe(RAW_TOPICS.summary, (author, bytes) => {
        const key = `${author} ${bytes[0]}`;
        received.set(key, (received.get(key) ?? new Set()).add(pop.self));
        return { verdict: 'accept' };
      });
    }
    for (const pop of all) pop.gossip.subscribe(RAW_TOPICS.notices, () => ({ verdict: 'accept' }));
    const first = all[0]!;
    const sent = (topic: string) => first.metrics.total('gossip_published_bytes_total', { topic });
    // Gossipsub builds its mesh over several heartbeats and loses earlier messages, so publish until all have one.
    let toMesh = 0;
    for (const [i, pop] of all.entries()) {
      const everyone = () => received.get(`${pop.self} ${i}`)?.size === 14;
      let bytes = 0;
      for (let attempt = 0; attempt < 30 && !(everyone() && bytes > 0); attempt += 1) {
        const before = sent('summary');
        await pop.gossip.publish(RAW_TOPICS.summary, new Uint8Array(10_000).fill(i));
        bytes = pop === first ? sent('summary') - before : 1;
        const deadline = Date.now() + 3_000;
        await until('delivered to all, or due for a retry', () => everyone() || Date.now() > deadline);
      }
      expect(everyone()).toBe(true);
      if (pop === first) toMesh = bytes;
    }
    // The author sends a flooded topic to every subscriber, and other topics only to its mesh peers.
    await first.gossip.publish(RAW_TOPICS.notices, new Uint8Array(100));
    expect(sent('notices')).toBe(14 * 100);
    expect(toMesh).toBeGreaterThan(0);
    expect(toMesh).toBeLessThan(14 * 10_000);
  });

  it('sends frequent gossip directly while all PoPs are connected, and ignores an author of invalid messages', async () => {
    const [author, listener, last] = (await cluster(3)) as [TestPop, TestPop, TestPop];
    const heard: string[] = [];
    listener.gossip.subscribe(RAW_TOPICS.catalogue, (from, bytes) => {
      heard.push(`${from} ${Buffer.from(bytes)}`);
      return bytes.length > 0 ? { verdict: 'accept' } : { verdict: 'reject', code: 'WIRE_SCHEMA' };
    });
    const direct = (pop: TestPop) => pop.metrics.total('peer_calls_total', { protocol: 'broadcast' });
    const repeat = async (text: string, isDone: () => boolean, from = author) => {
      while (!isDone()) {
        await from.gossip.publish(RAW_TOPICS.catalogue, Buffer.from(text));
        await elapse(5, 'pace');
      }
    };
    await repeat('hello', () => direct(listener) > 0 && direct(last) > 0);
    expect(heard.at(-1)).toBe(`${author.self} hello`);
    expect(author.metrics.total('peer_bytes_total', { protocol: 'broadcast', direction: 'replies' })).toBe(0);

    await repeat(
      '',
      () => listener.metrics.total('gossip_received_total', { result: 'PEER_BUSY' }) > 0,
      last,
    );

    closing.delete(last);
    await last.close();
    await until('the loss is known', () => !author.isLinked(last.self) && !listener.isLinked(last.self));
    // An earlier broadcast may still be on its way.
    await author.streams.call(listener.self, BROADCAST_PROTOCOL, Buffer.of(0), { deadlineMs: 60_000 });
    const before = direct(listener);
    await repeat('by gossip', () => heard.includes(`${author.self} by gossip`));
    expect(direct(listener)).toBe(before);
  });

  it('connects when the bootstrap PoP starts last', async () => {
    const operator = createOperator();
    const key = newKey();
    const port = await freePort();
    const listen = `/ip4/127.0.0.1/tcp/${port}`;
    const early = await start(operator, { bootstrap: [`${listen}/p2p/${popIdOf(key)}`] });
    await failDials(port, 2);
    expect(early.peers.connected()).toEqual([]);
    await start(operator, { privateKey: key, listen: [listen] });
    await until('connected', () => early.peers.connected().length === 1);
  });

  it('reconnects to a restarted PoP without losing other connections', async () => {
    const operator = createOperator();
    const first = await start(operator);
    const listen = `/ip4/127.0.0.1/tcp/${await freePort()}`;
    const second = await start(operator, { bootstrap: first.addresses(), listen: [listen] });
    const third = await start(operator, { bootstrap: first.addresses() });
    const all = [first, second, third];
    await until('mesh', () => all.every((pop) => pop.peers.connected().length === 2));
    const changes: [string, boolean][] = [];
    first.peers.watch((peer, up) => changes.push([peer, up]));
    await second.close();
    closing.delete(second);
    await until('noticed', () => first.peers.connected().length === 1);
    // The restarted PoP has no bootstrap list, so its peers must dial it.
    const back = await start(operator, { privateKey: second.key, listen: [listen] });
    await until('back', () => [first, back, third].every((pop) => pop.peers.connected().length === 2));
    expect(changes).toEqual([
      [second.self, false],
      [second.self, true],
    ]);
    let received = 0;
    back.gossip.subscribe(RAW_TOPICS.notices, () => {
      received += 1;
      return { verdict: 'accept' };
    });
    let sent = 0;
    const ask = () => first.gossip.publish(RAW_TOPICS.notices, Buffer.from(`are you there ${sent++}`));
    await expect.poll(() => ask().then(() => received), { interval: 100 }).toBeGreaterThan(0);
    back.streams.handle(RAW_PROTOCOLS.name, async () => Uint8Array.of(1));
    const answer = await first.streams.call(back.self, RAW_PROTOCOLS.name, new Uint8Array(), {
      deadlineMs: 60_000,
    });
    expect(answer).toHaveLength(1);
  });

  it('tolerates its own address and dead addresses in the bootstrap list', async () => {
    const operator = createOperator();
    const key = newKey();
    const listen = `/ip4/127.0.0.1/tcp/${await freePort()}`;
    const own = `${listen}/p2p/${popIdOf(key)}`;
    const absent = await freePort();
    const pop = await start(operator, {
      privateKey: key,
      listen: [listen],
      bootstrap: [own, listen, `/ip4/127.0.0.1/tcp/${absent}`],
    });
    await failDials(absent, 2);
    expect(pop.peers.connected()).toEqual([]);
  });

  it('connects over IPv6', async () => {
    const operator = createOperator();
    const first = await start(operator, { listen: ['/ip6/::1/tcp/0'] });
    const second = await start(operator, { listen: ['/ip6/::1/tcp/0'], bootstrap: first.addresses() });
    await until('connected', () => first.peers.connected().includes(second.self));
  });

  it('reconnects after a restart from stored peer records alone', async () => {
    const operator = createOperator();
    const records: Uint8Array[] = [];
    const key = newKey();
    const network = await startNetwork(
      {
        privateKey: key,
        certificate: certify(operator, key),
        operatorKey: operator.cluster.operatorKey,
        genesis: operator.genesis,
        listen: ['/ip4/127.0.0.1/tcp/0'],
        ...NO_TRANSFER,
      },
      {
        log: testLog(),
        metrics: recorder(),
        clock: realClock,
        random: systemRandom,
        onPeerRecord: (_pop, record) => records.push(record),
      },
    );
    const second = await start(operator, { bootstrap: network.addresses() });
    await until('record learned', () => records.length > 0);
    await network.close();
    await until('gone', () => second.peers.connected().length === 0);
    const back = await start(operator, { privateKey: key, known: [Buffer.from('garbage'), ...records] });
    await until('back', () => back.peers.connected().includes(second.self));
  });

  it('finds two machines with one key, until one has stopped', async () => {
    const operator = createOperator();
    const first = await start(operator);
    const privateKey = newKey();
    const machine = (digit: string) =>
      start(operator, {
        privateKey,
        bootstrap: first.addresses(),
        transfer: { fingerprint: digit.repeat(64), address: undefined },
      });
    const original = await machine('1');
    await until('connected', () => first.isLinked(original.self));
    expect(first.clones()).toEqual([]);
    const clone = await machine('2');
    await until('the clone is found', () => first.clones().includes(original.self));
    await clone.close();
    await until('the clone has stopped', () => first.clones().length === 0);
  });

  it('keeps a PoP whose certificate has expired, and admits it again after a renewal', async () => {
    const operator = createOperator();
    const privateKey = newKey();
    const certificate = certify(operator, privateKey, { notBefore: 1, expiry: 2 });
    const first = await start(operator);
    const expired = await start(operator, { privateKey, certificate, bootstrap: first.addresses() });
    const fields = { addresses: [], version: '1.0.0', ...NO_TRANSFER };
    const restarted = await start(operator, { known: [signPeerRecord(certificate, 1, fields, privateKey)] });
    expect([restarted.known(), restarted.everKnown()]).toEqual([[], [expired.self]]);
    await until('refused', () => first.metrics.total('admissions_total', { result: 'ADMIT_EXPIRED' }) > 0);
    expired.renew(certify(operator, privateKey));
    await until('admitted', () => first.known().includes(expired.self) && expired.isLinked(first.self));
  });

  it('fails to start if the port is in use or the certificate belongs to another key', async () => {
    const operator = createOperator();
    const first = await start(operator);
    const listen = (first.addresses()[0] ?? '').replace(/\/p2p\/.*/, '');
    await expect(startPop(operator, { listen: [listen] })).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    const key = newKey();
    await expect(
      startPop(operator, { privateKey: key, certificate: certify(operator, newKey()) }),
    ).rejects.toMatchObject({ code: 'ADMIT_IDENTITY' });
  });

  it('connects a PoP with a wrong clock only after the clock is corrected', async () => {
    const operator = createOperator();
    const first = await start(operator);
    let skewMs = 3 * 3_600_000;
    const key = newKey();
    const network = await startNetwork(
      {
        privateKey: key,
        certificate: certify(operator, key),
        operatorKey: operator.cluster.operatorKey,
        genesis: operator.genesis,
        listen: ['/ip4/127.0.0.1/tcp/0'],
        ...NO_TRANSFER,
        bootstrap: first.addresses(),
      },
      {
        log: testLog(),
        metrics: recorder(),
        clock: { ...realClock, now: () => Date.now() + skewMs },
        random: systemRandom,
      },
    );
    // According to its clock, all certificates have expired, including its own.
    await until('an admission has failed', () => first.metrics.total('admissions_total') > 0);
    await until('its connection has ended', () => first.peers.connected().length === 0);
    expect(network.peers.connected()).toEqual([]);
    expect(network.certificateOf(network.self)?.pop).toBe(network.self);
    skewMs = 0;
    await until('in', () => network.peers.connected().includes(first.self));
    await network.close();
  });
});
