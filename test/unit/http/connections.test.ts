import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { describe, expect, it } from 'vitest';
import { Connections } from '../../../node/http/listeners/connections.ts';
import { prefixOf } from '../../../node/platform/address.ts';
import { OpenFiles } from '../../../node/platform/open-files.ts';
import { ampleMachine, SetMemory } from '../../support/memory.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';

/** The members of a socket that `Connections` uses. */
class Connected extends EventEmitter {
  readonly remoteAddress: string;
  destroyed = false;
  isServed = false;
  bytesRead = 0;
  bytesWritten = 0;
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
    const idle = !text.endsWith('!');
    const served = { idle, load: { bytes: idle ? 0 : 2 ** 20, hasWrite: false }, retire: () => undefined };
    connections.add(
      socket as unknown as Socket,
      () => (socket.isServed ? served : undefined),
      () => (socket.isServed = true),
    );
    return socket;
  });
}
const states = (sockets: readonly Connected[]) => sockets.map(({ destroyed }) => destroyed);

const deps = {
  ...ampleMachine(),
  memoryBytes: 2 ** 30,
  clock: new StepClock(),
  metrics: new CountingMetrics(),
  isFront: (address: string) => address === '10.9.9.9',
};

describe('Connections', () => {
  it('closes idle ones of a large network until the stream of a newcomer fits', async () => {
    const clock = new StepClock();
    const files = new OpenFiles(deps.metrics, { limit: () => 2_048, used: () => 1_025 });
    const connections = new Connections(16_384, { ...deps, clock, files });
    const large = open(connections, ['10.0.1.1!', ...Array(299).fill('10.0.1.1')]);
    open(connections, ['10.0.2.1']);
    await clock.advance(2_000);
    open(connections, ['10.0.1.1', '10.0.3.1']);
    expect(large.flatMap(({ destroyed }, at) => (destroyed ? [at] : []))).toEqual([1, 2, 3, 4]);
  });

  it.each(['10.9.9.9!', '192.0.2.1!'])('lets %s use all connections', (address) => {
    expect(states(open(new Connections(8, deps), Array(9).fill(address))).indexOf(true)).toBe(8);
  });

  it.each([
    ['a /24', ['192.0.2.1', '192.0.2.2']],
    ['an IPv6 /48', ['2001:db8::1', '2001:db8:0:ffff::3']],
    ['a mapped IPv4 address and its neighbor', ['::ffff:10.0.1.1', '10.0.1.2']],
  ])('counts %s as one client, which loses its oldest idle connection', (_, pair) => {
    expect(states(open(new Connections(3, deps), ['10.0.2.1', ...pair, '10.0.3.1']))).toEqual([
      false,
      true,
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
    const connections = new Connections(1, deps);
    const [first] = open(connections, ['10.0.1.1!']);
    first?.emit('close');
    expect(states(open(connections, ['10.0.1.1!', '10.0.1.1']))).toEqual([false, true]);
  });
});

describe('Connections with little memory', () => {
  const spread = (count: number, mark = '!') =>
    Array.from({ length: count }, (_, n) => `10.${n >> 8}.${n & 255}.1${mark}`);

  function start(addresses: readonly string[]) {
    const [clock, memory] = [new StepClock(), new SetMemory()];
    const connections = new Connections(16_384, { ...deps, clock, memory });
    return { clock, memory, connections, first: open(connections, addresses) };
  }

  it('serves a crowd while memory is short, and lets only a large network wait', async () => {
    const { connections, memory, clock } = start(Array(300).fill('192.0.2.1!'));
    memory.measure('short');
    const later = open(connections, [...spread(1_000), '192.0.2.1!']);
    expect(later.findIndex(({ isServed }) => !isServed)).toBe(1_000);
    await clock.advance(30_000);
    expect(later.at(-1)).toMatchObject({ isServed: true, destroyed: false });
  });

  it('gives a new connection the place of one that closes, and closes the next after 30 s', async () => {
    const { connections, memory, clock, first } = start(spread(300));
    memory.measure('exhausted');
    const later = open(connections, ['192.0.2.1!', '192.0.3.1!']);
    await clock.advance(29_000);
    expect([...first, ...later].filter(({ destroyed }) => destroyed)).toEqual([]);
    first[0]?.emit('close');
    await clock.advance(1_000);
    expect(later).toMatchObject([
      { isServed: true, destroyed: false },
      { isServed: false, destroyed: true },
    ]);
  });

  it('closes idle connections once they have been quiet, but keeps 256', async () => {
    const { memory, clock, first } = start(spread(300, ''));
    memory.measure('exhausted');
    await clock.advance(2_000);
    first[0]!.bytesRead += 1;
    memory.measure('exhausted');
    expect(states(first)).toEqual([false, ...Array(44).fill(true), ...Array(255).fill(false)]);
  });

  it('closes waiting connections of a large network only once memory is critical', () => {
    const { connections, memory, first } = start(Array(300).fill('192.0.2.1!'));
    memory.measure('short');
    const waiting = open(connections, Array(100).fill('192.0.2.1!'));
    memory.measure('exhausted', 2 ** 20);
    expect([states(first).indexOf(true), states(waiting).indexOf(true)]).toEqual([299, -1]);
    memory.measure('critical', 2 ** 20);
    expect(states(waiting)).not.toContain(false);
  });

  it('cuts the network that holds most only once memory is exhausted', () => {
    const { memory, first } = start([...spread(300), ...Array(200).fill('192.0.2.1!')]);
    memory.measure('short');
    expect(states(first)).not.toContain(true);
    memory.measure('exhausted', 10 * 2 ** 20);
    // The measurement lags behind, and must not cause a second cut.
    memory.measure('exhausted', 10 * 2 ** 20);
    expect([states(first).indexOf(true), memory.rejected]).toEqual([490, 10]);
  });
});
