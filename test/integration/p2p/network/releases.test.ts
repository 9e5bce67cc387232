import { afterEach, describe, expect, it, vi } from 'vitest';
import { isIncompatible } from '../../../../node/p2p/network/incompatibility.ts';
import type { GossipTopic } from '../../../../protocol/core/ports/gossip.ts';
import type { StreamProtocol } from '../../../../protocol/core/ports/streams.ts';
import type { Codec } from '../../../../protocol/core/wire/codec.ts';
import { createOperator, type TestPop, until } from './cluster.ts';

const MESSAGES = '../../../../protocol/purge/notices/messages.ts';
const PROTOCOLS = '../../../../node/p2p/network/protocols.ts';
const CALL = { deadlineMs: 20_000 };
const operator = createOperator();
const running: TestPop[] = [];
afterEach(() => Promise.all(running.splice(0).map((pop) => pop.close())));

/** Decoding adds the version, and fails for the bytes of another one. */
const codec = (version: number): Codec<string> => ({
  maxBytes: 100,
  encode: (text) => Buffer.from(`${version}${text}`),
  decode(bytes) {
    if (bytes[0] !== 48 + version) throw new Error(`not version ${version}`);
    return `${Buffer.from(bytes).toString().slice(1)} v${version}`;
  },
});
const protocolOf = (version: number): StreamProtocol<string, string> => ({
  name: 'notices',
  id: `/presage/notices/${version}`,
  concurrency: 8,
  request: codec(version),
  reply: codec(version),
});
const MORE = { ...protocolOf(1), name: 'more', id: '/presage/more/1' };
const topicOf = (version: number): GossipTopic<string> => ({
  name: 'notices',
  id: `notices/${version}`,
  flood: true,
  message: codec(version),
});

/** Starts the network of a release that speaks these versions of the notices, newest first. With `hasMore`, it also needs `MORE`. */
async function release([newest, ...older]: [number, ...number[]], peer?: TestPop, hasMore = false) {
  const protocol = { ...protocolOf(newest), ...(older.length > 0 && { older: older.map(protocolOf) }) };
  const topic = { ...topicOf(newest), ...(older.length > 0 && { older: older.map(topicOf) }) };
  vi.resetModules();
  vi.doMock(MESSAGES, async (real) => ({
    ...(await real()),
    NOTICES_PROTOCOL: protocol,
    NOTICES_TOPIC: topic,
  }));
  if (hasMore) ((await import(PROTOCOLS)).PROTOCOLS as StreamProtocol[]).push(MORE);
  const { startPop } = await import('./cluster.ts');
  const pop = await startPop(operator, { bootstrap: peer?.addresses() ?? [] });
  running.push(pop);
  const heard: string[] = [];
  pop.streams.handle(protocol, async (_from, text) => text);
  pop.gossip.subscribe(topic, (_author, text) => {
    heard.push(text);
    return { verdict: 'accept' };
  });
  if (peer) await until('the admission', () => pop.isLinked(peer.self) && peer.isLinked(pop.self));
  return Object.assign(pop, {
    heard,
    speaks: (other: TestPop) => pop.streams.speaks(other.self, protocol),
    call: (other: TestPop) => pop.streams.call(other.self, protocol, 'hello', CALL),
    /** Repeats a message until all listeners have it, because subscriptions take a moment. */
    tell: (text: string, ...listeners: { heard: string[] }[]) =>
      expect
        .poll(async () => {
          await pop.gossip.publish(topic, text);
          return listeners.every((one) => one.heard.some((line) => line.startsWith(text)));
        })
        .toBe(true),
  });
}
const distinct = ({ heard }: { heard: string[] }) => [...new Set(heard)].sort();

describe('PoPs of different releases', () => {
  it('call each other in the newest version that both speak', async () => {
    const both = await release([2, 1]);
    const old = await release([1], both);
    const twin = await release([2, 1], both);
    expect(await both.call(old)).toBe('hello v1 v1');
    expect(await old.call(both)).toBe('hello v1 v1');
    expect(await both.call(twin)).toBe('hello v2 v2');
    expect(both.speaks(old)).toBe(true);
    expect(both.streams.speaks(old.self, protocolOf(2))).toBe(false);
    await expect(both.streams.call(old.self, protocolOf(2), '', CALL)).rejects.toMatchObject({
      code: 'PEER_INCOMPATIBLE',
    });
  });

  it('gossip in the newest version that all speak', async () => {
    const both = await release([2, 1]);
    const twin = await release([2, 1], both);
    await both.tell('a', twin);
    const old = await release([1], both);
    await both.tell('b', twin, old);
    await old.tell('c', both);
    expect(distinct(twin).filter((line) => /^[ab]/.test(line))).toEqual(['a v2', 'b v1']);
  });

  it('gossip in the newest version while a member is down that they have never met', async () => {
    const first = await release([2, 1]);
    const down = await release([2, 1], first);
    await until('its certificate', () => first.known().includes(down.self));
    // A PoP is known before its record has arrived. These calls begin after that exchange.
    await first.call(down);
    await down.call(first);
    await running.pop()?.close();
    const last = await release([2, 1], first);
    await until('the record is passed on', () => last.known().includes(down.self));
    await last.tell('a', first);
    expect(distinct(first)).toEqual(['a v2']);
  });

  it.each(['old', 'new'])('both know that they do not work together if the %s one dials', async (dialer) => {
    const [start, startNew] = [
      (peer?: TestPop) => release([1], peer),
      (peer?: TestPop) => release([1], peer, true),
    ];
    const first = await (dialer === 'old' ? startNew : start)();
    const second = await (dialer === 'old' ? start : startNew)(first);
    const [old, next] = dialer === 'old' ? [second, first] : [first, second];
    await until('the old one is told', () => old.isLinked(next.self) && old.peers.connected().length === 0);
    await until('both are known', () => old.known().length + next.known().length === 2);
    expect(next.peers.connected()).toEqual([]);
    expect(isIncompatible(old, next.self)).toBe(true);
    for (const [from, to] of [
      [old, next],
      [next, old],
    ] as const) {
      await expect(from.call(to)).rejects.toMatchObject({ code: 'PEER_INCOMPATIBLE' });
    }
  });
});
