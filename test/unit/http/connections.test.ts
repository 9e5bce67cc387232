import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { describe, expect, it } from 'vitest';
import { Connections } from '../../../node/http/listeners/connections.ts';
import { prefixOf } from '../../../node/platform/address.ts';
import { CountingMetrics } from '../../support/step-clock.ts';

/** The members of a socket that `Connections` uses. */
class Connected extends EventEmitter {
  readonly remoteAddress: string;
  destroyed = false;
  constructor(remoteAddress: string) {
    super();
    this.remoteAddress = remoteAddress;
  }
  destroy(): void {
    this.destroyed = true;
  }
}

/** Opens connections from these addresses; a `!` marks one that serves a request. */
function open(connections: Connections, addresses: readonly string[]): Connected[] {
  return addresses.map((text) => {
    const socket = new Connected(text.replace('!', ''));
    connections.add(socket as unknown as Socket, () => !text.endsWith('!'));
    return socket;
  });
}
const states = (sockets: readonly Connected[]) => sockets.map(({ destroyed }) => destroyed);

const deps = { metrics: new CountingMetrics(), isFront: (address: string) => address === '10.9.9.9' };

describe('Connections', () => {
  it('counts a /24 as one client', () => {
    const own = open(new Connections(16, deps), ['192.0.2.1!', '192.0.2.2!', '192.0.2.3']);
    expect(states(own)).toEqual([false, false, true]);
  });

  it('lets a trusted front use all connections', () => {
    const own = open(new Connections(8, deps), Array(9).fill('10.9.9.9!'));
    expect(states(own).indexOf(true)).toBe(8);
  });

  it('closes the oldest idle connection of a client at its limit', () => {
    const connections = new Connections(24, deps);
    const others = open(connections, ['10.0.2.1', '10.0.3.1']);
    const own = open(connections, Array(4).fill('10.0.1.1'));
    expect(states([...others, ...own])).toEqual([false, false, true, false, false, false]);
  });

  it('refuses a client whose connections all serve requests', () => {
    const connections = new Connections(24, deps);
    const own = open(connections, [...Array(3).fill('10.0.1.1!'), '10.0.1.1']);
    expect(states(own)).toEqual([false, false, false, true]);
    expect(states(open(connections, ['10.0.2.1']))).toEqual([false]);
  });

  it('counts an IPv6 /48 as one client, and a mapped IPv4 address as IPv4', () => {
    const connections = new Connections(16, deps);
    expect(states(open(connections, ['2001:db8::1', '2001:db8::2', '2001:db8:0:ffff::3']))).toEqual([
      true,
      false,
      false,
    ]);
    expect(states(open(connections, ['::ffff:10.0.1.1', '::ffff:10.0.2.1', '10.0.1.1']))).toEqual([
      false,
      false,
      false,
    ]);
  });

  it('closes an idle connection of the largest client when all connections are in use', () => {
    const connections = new Connections(16, deps);
    const busy = open(connections, ['10.0.1.1!', '10.0.1.1!']);
    const single = open(
      connections,
      Array.from({ length: 12 }, (_, n) => `10.1.${n}.1`),
    );
    const pair = open(connections, ['203.0.113.1', '203.0.113.1']);
    expect(states(open(connections, ['10.0.9.1']))).toEqual([false]);
    expect(states(pair)).toEqual([true, false]);
    expect(states([...busy, ...single])).not.toContain(true);
  });

  it('does not let networks with busy connections displace or lock out smaller ones', () => {
    const connections = new Connections(32, deps);
    const [small] = open(connections, ['10.0.0.1']);
    const busy = open(
      connections,
      Array.from({ length: 32 }, (_, n) => `10.1.${n % 8}.1!`),
    );
    expect(states([small!, busy.pop()!])).toEqual([false, true]);
    expect(states([small!, ...open(connections, ['10.0.0.2!'])])).toEqual([true, false]);
    expect(states(open(connections, ['10.0.9.1']))).toEqual([false]);
    expect(states(busy).filter(Boolean)).toHaveLength(1);
  });

  it('compares networks by their connections in all threads', () => {
    const elsewhere = (client?: string) =>
      client === undefined ? 63 : client === prefixOf('10.1.0.1') ? 5 : 0;
    const connections = new Connections(64, { ...deps, shared: { add: () => undefined, elsewhere } });
    expect(states(open(connections, ['10.0.0.1', '10.1.0.1']))).toEqual([false, true]);
  });

  it('frees a slot when a connection closes', () => {
    const connections = new Connections(8, deps);
    const [first] = open(connections, ['10.0.1.1!']);
    first?.emit('close');
    expect(states(open(connections, ['10.0.1.1!', '10.0.1.1']))).toEqual([false, true]);
  });
});
