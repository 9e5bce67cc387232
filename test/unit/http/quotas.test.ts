import { describe, expect, it } from 'vitest';
import type { Client } from '../../../node/http/admission/client.ts';
import { DEFAULT_QUOTAS, Quotas } from '../../../node/http/admission/quotas.ts';
import { ampleMachine } from '../../support/memory.ts';
import { CountingMetrics, StepClock, settled } from '../../support/step-clock.ts';

it('Quotas delays a bounded number of rejections, and no other errors', async () => {
  const clock = new StepClock();
  const quotas = new Quotas(
    { requests: 1, misses: 1, bandwidth: 1 },
    { ...ampleMachine(), clock, metrics: new CountingMetrics() },
  );
  let sent = 0;
  const send = () => void sent++;
  quotas.refuse('ORIGIN_UNREACHABLE', send);
  quotas.refuse('HTTP_LIMITED', send);
  expect(sent).toBe(1);
  await clock.advance(500);
  expect(sent).toBe(2);
  for (let count = 0; count < 2_049; count += 1) quotas.refuse('HTTP_OVERLOADED', send);
  expect(sent).toBe(3);
});

it('Quotas spreads the burst of one network, and lets another one start immediately', () => {
  const quotas = new Quotas(
    { requests: 99, misses: 1, bandwidth: 1 },
    { ...ampleMachine(), clock: new StepClock(), metrics: new CountingMetrics() },
  );
  const waits = (prefixHash: string) => quotas.admit({ prefixHash } as Client).turn !== undefined;
  expect(Array(50).fill('busy').filter(waits)).toHaveLength(42);
  expect(waits('other')).toBe(false);
});

it('Quotas starts fetches more slowly than other requests', () => {
  const quotas = new Quotas(
    { requests: 99, misses: 99, bandwidth: 1 },
    { ...ampleMachine(), clock: new StepClock(), metrics: new CountingMetrics() },
  );
  const admit = () => quotas.admit({ prefixHash: 'busy' } as Client);
  for (let count = 0; count < 3; count += 1) void admit().beforeFetch();
  expect(admit().turn).toBeDefined();
});

describe('The streams of a network', () => {
  const office = { prefixHash: 'office' } as Client;
  const { requests } = DEFAULT_QUOTAS;

  async function start() {
    const clock = new StepClock();
    const quotas = new Quotas(DEFAULT_QUOTAS, { ...ampleMachine(), clock, metrics: new CountingMetrics() });
    const subscribe = async () => {
      const permits = Array.from({ length: requests }, () => quotas.admit(office));
      for (const permit of permits) permit.becomeStream();
      await clock.advance(2_000);
      return permits;
    };
    return { clock, quotas, subscribe, streams: await subscribe() };
  }

  it('wait only for each other', async () => {
    const { clock, quotas } = await start();
    const further = quotas.admit(office, 'read', true).turn?.catch(({ code }) => code);
    expect(quotas.admit(office).turn).toBeUndefined();
    await clock.advance(30_000);
    expect(await further).toBe('HTTP_LIMITED');
  });

  it('keep the places of their requests until they get their own, so that their number is bounded', async () => {
    const { clock, quotas, subscribe, streams } = await start();
    await subscribe();
    let hasBegun = false;
    void quotas.admit(office).turn?.then(() => (hasBegun = true));
    await clock.advance(1_000);
    expect(hasBegun).toBe(false);
    streams[0]?.release();
    await clock.advance(100);
    expect(hasBegun).toBe(true);
  });
});

describe('A network at its default quota', () => {
  const farm = { prefixHash: 'farm' } as Client;

  async function full() {
    const clock = new StepClock();
    const quotas = new Quotas(DEFAULT_QUOTAS, { ...ampleMachine(), clock, metrics: new CountingMetrics() });
    const permits = Array.from({ length: DEFAULT_QUOTAS.requests }, () => quotas.admit(farm));
    await clock.advance(2_000);
    const ends: string[] = [];
    const add = (name: string, kind?: 'write') => {
      const permit = quotas.admit(farm, kind);
      permit.turn?.then(
        () => ends.push(name),
        ({ code }) => ends.push(`${name} ${code}`),
      );
      return permit;
    };
    return { clock, quotas, permits, ends, add };
  }

  it('waits for free places in order, with a write first, and gets 429 after 30 s', async () => {
    const { clock, permits, ends, add } = await full();
    for (const name of ['first', 'second']) add(name);
    add('order', 'write');
    await clock.advance(29_000);
    expect(ends).toEqual([]);
    for (const permit of permits.slice(0, 2)) permit.release();
    await clock.advance(1_000);
    expect(ends).toEqual(['order', 'first', 'second HTTP_LIMITED']);
  });

  it('gives no place to a request whose client has left', async () => {
    const { clock, permits, ends, add } = await full();
    add('gone').release();
    add('next');
    permits[0]?.release();
    await clock.advance(100);
    expect(ends).toEqual(['gone', 'next']);
  });

  it('does not delay another network', async () => {
    const { quotas, add } = await full();
    add('waiting');
    expect(quotas.admit({ prefixHash: 'other' } as Client).turn).toBeUndefined();
  });

  it('fetches all that it may have in flight, at its rate', async () => {
    const { clock, permits } = await full();
    let fetched = 0;
    for (const permit of permits) void Promise.resolve(permit.beforeFetch()).then(() => fetched++);
    await settled();
    expect(fetched).toBe(DEFAULT_QUOTAS.misses);
    await clock.advance(7_000);
    expect(fetched).toBe(permits.length);
  });
});
