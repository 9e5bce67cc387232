import * as v from 'valibot';
import { describe, expect, it } from 'vitest';
import { Clients } from '../../../node/http/admission/client.ts';
import { RuleRates, rateTable } from '../../../node/http/admission/rule-rates.ts';
import { rate } from '../../../protocol/cluster/charter/rate.ts';
import type { RegionId, SiteId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { limiterOf } from '../../../protocol/sites/actions.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';

const clients = new Clients(() => 'eu' as RegionId, []);

/** Returns two threads that count against one rule, and their time. */
function limited(written: unknown) {
  const time = { ms: 1_000 };
  const clock: Clock = { now: () => time.ms, monotonic: () => time.ms, after: () => () => undefined };
  const shared = { table: rateTable(1), offsetMs: 0 };
  const effectiveRules = effectiveRulesOf({ rules: [{ name: 'slow', rate: written }] }, 'host', '/');
  const thread = () => {
    const rates = new RuleRates(clock);
    rates.share(shared);
    return (address: string, site = 'www') => {
      const limiter = limiterOf(effectiveRules, { method: 'GET', query: '', address, raw: [] });
      return limiter && rates.ticketFor(site as SiteId, limiter, clients.ofAddress(address));
    };
  };
  return { time, one: thread(), other: thread() };
}

describe('The rate of a rule', () => {
  it('allows a burst over all threads, and reports when the next request may come', () => {
    const { time, one, other } = limited({ limit: '6/m', burst: 2 });
    expect([one, other, one].map((thread) => thread('192.0.2.1')?.take())).toEqual([0, 0, 10_000]);
    time.ms += 10_000;
    expect([other, one].map((thread) => thread('192.0.2.1')?.take())).toEqual([0, 10_000]);
    expect(one('192.0.2.1', 'shop')?.take()).toBe(0);
  });

  it('counts a request once, also if it moves to another thread', () => {
    const { one, other } = limited('1/h');
    const ticket = one('192.0.2.1');
    expect([ticket?.take(), ticket?.take()]).toEqual([0, 0]);
    ticket?.release();
    expect(other('192.0.2.1')?.take()).toBe(0);
  });

  it.each([
    ['client', '192.0.2.1', '::ffff:192.0.2.1', '192.0.2.2'],
    ['client', '2001:db8::1', '2001:db8::2', '2001:db8:0:1::1'],
    ['network', '192.0.2.1', '192.0.2.2', '192.0.3.1'],
    ['rule', '192.0.2.1', '2001:db8::1', undefined],
  ])('by %s counts %s with %s, but not with %s', (by, first, same, apart) => {
    const { one } = limited({ limit: '1/h', by });
    expect(one(first)?.take()).toBe(0);
    expect(one(same)?.take()).toBeGreaterThan(0);
    if (apart) expect(one(apart)?.take()).toBe(0);
  });

  it.each([10, true, '10', '0/s', '1/0s', '1/2d', { burst: 1 }, { limit: '1/s', by: 'host' }])(
    'refuses %j',
    (written) => expect(v.is(rate, written)).toBe(false),
  );
});
