import type { Connection } from '@libp2p/interface';
import { describe, expect, it } from 'vitest';
import { AdmissionGate } from '../../../../node/p2p/network/admission.ts';
import { ADMIT_DEADLINE_MS, ADMIT_WAITING } from '../../../../protocol/cluster/membership/admission.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { recorder, testLog } from '../../../integration/p2p/network/cluster.ts';
import { stepClock } from './step-clock.ts';

function world() {
  const time = stepClock();
  const metrics = recorder();
  const gate = new AdmissionGate(
    {
      certificate: () => new Uint8Array(),
      self: 'self' as PopId,
      profileFor: () => ({ release: '1', protocols: [], features: [] }),
    },
    {
      log: testLog(),
      metrics,
      clock: time.clock,
      check: () => {
        throw new Error('unexpected certificate');
      },
      ready: () => undefined,
      lost: () => undefined,
    },
  );
  let next = 0;
  const rawPeer = (peer?: string, host = 'ip4/192.0.2.1') => {
    next += 1;
    const connection = {
      id: `connection ${next}`,
      direction: 'inbound',
      status: 'open',
      remotePeer: peer ?? `rawPeer ${next}`,
      remoteAddr: `/${host}/tcp/${next}`,
      abort() {
        connection.status = 'aborted';
      },
    };
    return connection as typeof connection & Connection;
  };
  return { ...time, gate, metrics, rawPeer };
}

describe('AdmissionGate', () => {
  it.each([
    ['one address', () => 'ip4/192.0.2.1', []],
    ['one IPv6 network', (n: number) => `ip6/2001:db8::${n}`, []],
    ['many addresses', (n: number) => `ip6/2001:db8:${n}::1`, ['/ip4/198.51.100.7/tcp/7400']],
  ])('keeps the connection of a member during a flood from %s', (_name, hostOf, known) => {
    const { gate, metrics, rawPeer } = world();
    gate.memberHosts.add(known);
    const flood = Array.from({ length: 400 }, (_, n) => rawPeer(undefined, hostOf(n)));
    const member = rawPeer('member', 'ip6/::ffff:198.51.100.7');
    for (const connection of flood.toSpliced(200, 0, member)) gate.opened(connection);
    expect(member.status).toBe('open');
    expect(gate.accepts(member)).toBe(false);
    const open = flood.filter(({ status }) => status === 'open').length;
    expect(open).toBeLessThanOrEqual(ADMIT_WAITING);
    expect(metrics.total('admissions_total', { result: 'ADMIT_CROWDED' })).toBe(flood.length - open);
  });
  it('closes and counts each unauthenticated connection at the deadline', async () => {
    const { gate, metrics, rawPeer, run } = world();
    const waiting = Array.from({ length: 10 }, () => rawPeer());
    for (const connection of waiting) gate.opened(connection);
    await run(ADMIT_DEADLINE_MS - 1);
    expect(waiting.every(({ status }) => status === 'open')).toBe(true);
    await run(60_000);
    expect(waiting.every(({ status }) => status === 'aborted')).toBe(true);
    expect(metrics.total('admissions_total', { result: 'ADMIT_TIMEOUT' })).toBe(10);
  });
  it('aborts a connection from this PoP to itself', () => {
    const { gate, rawPeer } = world();
    const own = rawPeer('self');
    gate.opened(own);
    expect(own.status).toBe('aborted');
  });
});
