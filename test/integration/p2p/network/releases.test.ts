import { afterEach, describe, expect, it, vi } from 'vitest';
import { missingProtocols } from '../../../../node/p2p/network/protocols.ts';
import { profileBeforeAdmit2 } from '../../../../protocol/core/legacy/profile.ts';
import type { GossipTopic } from '../../../../protocol/core/ports/gossip.ts';
import type { StreamProtocol } from '../../../../protocol/core/ports/streams.ts';
import type { Codec } from '../../../../protocol/core/wire/codec.ts';
import { createOperator, type TestPop, until } from './cluster.ts';

const MESSAGES = '../../../../protocol/purge/notices/messages.ts';
const ADMISSION = '../../../../protocol/cluster/membership/admission.ts';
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
const topicOf = (version: number): GossipTopic<string> => ({
  name: 'notices',
  id: `notices/${version}`,
  flood: true,
  message: codec(version),
});

/** Starts the network of a release that speaks these versions of the notices, newest first. */
async function release([newest, ...older]: [number, ...number[]], peer?: TestPop, admits?: string[]) {
  const protocol = { ...protocolOf(newest), ...(older.length > 0 && { older: older.map(protocolOf) }) };
  const topic = { ...topicOf(newest), ...(older.length > 0 && { older: older.map(topicOf) }) };
  vi.resetModules();
  vi.doMock(MESSAGES, async (real) => ({
    ...(await real()),
    NOTICES_PROTOCOL: protocol,
    NOTICES_TOPIC: topic,
  }));
  vi.doMock(ADMISSION, async (real) => ({ ...(await real()), ...(admits && { ADMIT_PROTOCOLS: admits }) }));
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

  it('gossip in the version that all speak, and in several if there is none', async () => {
    const both = await release([2, 1]);
    const twin = await release([2, 1], both);
    await both.tell('a', twin);
    const old = await release([1], both);
    await both.tell('b', twin, old);
    await old.tell('c', both);
    const next = await release([3, 2], both);
    await both.tell('d', old, next);
    expect(distinct(twin).filter((line) => /^[ab]/.test(line))).toEqual(['a v2', 'b v1']);
    expect(distinct(old).filter((line) => line.startsWith('d'))).toEqual(['d v1']);
    expect(distinct(next).filter((line) => line.startsWith('d'))).toEqual(['d v2']);
  });

  it('stay connected without a common version of the notices, but do not use each other', async () => {
    const old = await release([1]);
    const next = await release([2], old);
    expect([old.peers.connected(), next.peers.connected()]).toEqual([[], []]);
    expect(old.known()).toEqual([next.self]);
    expect(missingProtocols(old.profileOf(next.self)!)).toEqual(['/presage/notices/1', 'notices/1']);
    await expect(old.call(next)).rejects.toMatchObject({ code: 'PEER_INCOMPATIBLE' });
  });

  it('admit a PoP that sends no profile, whichever side dials', async () => {
    const first = await release([2, 1]);
    const old = await release([1], first, ['/presage/admit/1']);
    const last = await release([2, 1], old);
    for (const pop of [first, last]) {
      expect(pop.profileOf(old.self)).toMatchObject({ release: '0.1.0', features: [] });
      expect([await pop.call(old), await old.call(pop)]).toEqual(['hello v1 v1', 'hello v1 v1']);
      await pop.tell(pop.self, old);
    }
  });

  it('need no protocol that a4e6b54 lacks', () => {
    const streams = ['agree-sync/1', 'catalogue/1', 'charter/1', 'name/1', 'notices/1', 'replica/7'];
    expect(missingProtocols(profileBeforeAdmit2(streams.map((id) => `/presage/${id}`)))).toEqual([]);
  });

  it('do not trust the ids that 429bf85 used for other messages', () => {
    const streams = ['agree-sync/1', 'catalogue/1', 'peers/1', 'pulse/1', 'purge/1', 'replica/1'];
    expect(profileBeforeAdmit2(streams.map((id) => `/presage/${id}`)).protocols).toEqual([
      '/presage/peers/1',
      '/presage/pulse/1',
    ]);
  });
});
