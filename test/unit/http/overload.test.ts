import { describe, expect, it } from 'vitest';
import type { Client } from '../../../node/http/admission/client.ts';
import { Quotas } from '../../../node/http/admission/quotas.ts';
import { abortStalled } from '../../../node/http/delivery/stalled-responses.ts';
import type { OpenExchange } from '../../../node/http/exchanges.ts';
import { Backlog } from '../../../node/http/fills/backlog.ts';
import { type Memory, MemoryMonitor } from '../../../node/platform/memory.ts';
import { declareLimit } from '../../../protocol/core/ports/metrics.ts';
import { CountingMetrics, StepClock, settled } from '../../support/step-clock.ts';

const MIB = 1024 * 1024;
const QUOTAS = { requests: 99, misses: 99, bandwidth: 99 * MIB };
const world = { clock: new StepClock(), metrics: new CountingMetrics() };
const limit = declareLimit(world.metrics, 'memory.total', { max: 0 });
const clientOf = (network: number) => ({ prefixHash: String(network) }) as Client;

it('large downloads take turns, and small responses never wait for one', async () => {
  const turns: (() => void)[] = [];
  const quotas = new Quotas(QUOTAS, {
    ...world,
    yieldTurn: () => new Promise((resolve) => turns.push(resolve)),
  });
  const served: number[] = [];
  for (const network of [1, 2, 3])
    void quotas
      .admit(clientOf(network))
      .received(70_000)
      ?.then(() => served.push(network));
  expect(quotas.admit(clientOf(4)).received(10_000)).toBeUndefined();
  for (const expected of [[1], [1, 2], [1, 2, 3]]) {
    turns.shift()?.();
    await settled();
    expect(served).toEqual(expected);
  }
  expect(turns).toEqual([]);
});

describe('When memory runs short', () => {
  it('64 busy networks do not lock out another one', () => {
    const quotas = new Quotas(QUOTAS, {
      ...world,
      memory: { limit, spareBytes: 0, isExhausted: true } as Memory,
    });
    for (let network = 0; network <= 64; network++) quotas.admit(clientOf(network));
    expect(() => quotas.admit(clientOf(0))).toThrow(expect.objectContaining({ code: 'HTTP_OVERLOADED' }));
  });

  it('one browser is served until it is exhausted, and a flood is not', () => {
    const memory = { limit, spareBytes: -MIB, isExhausted: false } as Memory;
    const quotas = new Quotas(QUOTAS, { ...world, memory });
    for (let count = 0; count < 32; count++) quotas.admit(clientOf(0));
    expect(() => quotas.admit(clientOf(0))).toThrow(expect.objectContaining({ code: 'HTTP_OVERLOADED' }));
    expect(() => quotas.admit(clientOf(1))).not.toThrow();
  });

  it('large bodies reserve memory before they arrive', async () => {
    const backlog = new Backlog(MIB, { ...world, memory: { limit, spareBytes: 20 * MIB } as Memory });
    for (let count = 0; count < 10; count++) backlog.reserve(64 * MIB, Promise.resolve());
    expect([backlog.accepts(64 * MIB), backlog.accepts(10_000)]).toEqual([false, true]);
    await settled();
    expect(backlog.accepts(64 * MIB)).toBe(true);
  });

  it('only stalled responses are aborted, first in the network with the most', () => {
    const aborted: string[] = [];
    const networks = ['few', ...Array(22).fill('many'), 'few', ...Array(50).fill('reading')];
    const exchanges = networks.map((network) => ({
      permit: { network },
      response: { writableNeedDrain: network !== 'reading', destroy: (): void => void aborted.push(network) },
    }));
    abortStalled(exchanges as OpenExchange[], limit);
    expect(aborted).toEqual(['many', 'many']);
  });

  it('downloads slow down before it is exhausted', () => {
    const memory = new MemoryMonitor(undefined, world);
    memory.close();
    expect(memory.received(memory.limit.max)).toBeInstanceOf(Promise);
  });
});
