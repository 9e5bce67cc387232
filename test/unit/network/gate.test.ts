import type { Connection } from '@libp2p/interface';
import { describe, expect, it } from 'vitest';
import { AdmissionGate } from '../../../node/network/admission.ts';
import type { PopId } from '../../../protocol/ids.ts';
import { ADMIT_DEADLINE_MS, ADMIT_WAITING } from '../../../protocol/membership/admission.ts';
import { recorder, testLog } from '../../integration/network/cluster.ts';
import { stepClock } from './step-clock.ts';

function world() {
  const time = stepClock();
  const metrics = recorder();
  const gate = new AdmissionGate(
    { certificate: new Uint8Array(), self: 'self' as PopId },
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
  const rawPeer = (peer?: string) => {
    next += 1;
    const connection = {
      id: `connection ${next}`,
      direction: 'inbound',
      status: 'open',
      remotePeer: peer ?? `rawPeer ${next}`,
      abort() {
        connection.status = 'aborted';
      },
    };
    return connection as typeof connection & Connection;
  };
  return { ...time, gate, metrics, rawPeer };
}

describe('AdmissionGate', () => {
  it('rejects unauthenticated connections above the limit until one closes', () => {
    const { gate, metrics, rawPeer } = world();
    const waiting = Array.from({ length: ADMIT_WAITING }, () => rawPeer());
    for (const connection of waiting) gate.opened(connection);
    expect(waiting.every(({ status }) => status === 'open')).toBe(true);
    const surplus = rawPeer();
    gate.opened(surplus);
    expect(surplus.status).toBe('aborted');
    expect(metrics.total('admissions_total', { result: 'ADMIT_CROWDED' })).toBe(1);
    gate.closed(waiting[0]!);
    const later = rawPeer();
    gate.opened(later);
    expect(later.status).toBe('open');
    expect(gate.accepts(later)).toBe(false);
    expect(gate.isReady(later)).toBe(false);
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
