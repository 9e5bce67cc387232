import * as v from 'valibot';
import { describe, expect, it } from 'vitest';
import { explainRules } from '../../../node/admin/rpc/results/rules.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { Clients } from '../../../node/http/admission/client.ts';
import { bucketTable, RuleBuckets } from '../../../node/http/admission/rule-buckets.ts';
import { type LimitTicket, RuleLimits } from '../../../node/http/admission/rule-limits.ts';
import { withErrorPage } from '../../../node/http/delivery/error-pages.ts';
import { replyAboveLimit } from '../../../node/http/delivery/fixed-response.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { featuresOf } from '../../../protocol/cluster/charter/features.ts';
import { concurrency, rate, speed, volume } from '../../../protocol/cluster/charter/limits.ts';
import type { Rule } from '../../../protocol/cluster/charter/rule.ts';
import type { RegionId, SiteId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { limitersOf } from '../../../protocol/sites/actions.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';

const [MIB, HOUR] = [1 << 20, 3_600_000];
const ADDRESS = '192.0.2.1';
const clients = new Clients(() => 'eu' as RegionId, []);

function limitersUnder(written: readonly Omit<Rule, 'name'>[], address = ADDRESS) {
  const rules = written.map((rule, at) => ({ name: `rule-${at + 1}`, ...rule }));
  return limitersOf(effectiveRulesOf({ rules }, 'host', '/'), { method: 'GET', query: '', address, raw: [] });
}

/** Returns two threads that count against one rule, and their time. */
function limited(rule: Omit<Rule, 'name'>) {
  const time = { ms: 1_000 };
  const clock: Clock = { now: () => time.ms, monotonic: () => time.ms, after: () => () => undefined };
  const table = bucketTable(1, 2);
  const limiters = limitersUnder([rule]) ?? {};
  const threadOf = (thread: number) => {
    const limits = new RuleLimits(clock);
    limits.buckets.share({ table, thread, offsetMs: 0 });
    return (address = ADDRESS, site = 'www') =>
      limits.ticketFor({ id: site as SiteId }, limiters, clients.ofAddress(address));
  };
  return { time, table, one: threadOf(0), other: threadOf(1) };
}

const waitOf = (ticket: LimitTicket): number => Math.round(ticket.take()?.waitMs ?? 0);

/** Sends a body with each ticket at the same time. Returns how long all take, and the longest wait of one, ms. */
function download(time: { ms: number }, tickets: readonly LimitTicket[], bytes: number, lateMs = 0) {
  const start = time.ms;
  const waiting = tickets.map((ticket) => ({ ticket, left: bytes, at: start }));
  let silenceMs = 0;
  // Parts are due in the order of their bookings.
  for (const next of waiting) {
    time.ms = Math.max(time.ms, next.at);
    if (next.left === 0) continue;
    const part = Math.min(next.left, next.ticket.partBytes);
    const waitMs = next.ticket.book(part, time.ms);
    silenceMs = Math.max(silenceMs, waitMs);
    waiting.push({ ...next, left: next.left - part, at: time.ms + waitMs + (waitMs > 0 ? lateMs : 0) });
  }
  return { ms: time.ms - start, silenceMs };
}

describe('The rate of a rule', () => {
  it('allows a burst over all threads, and reports when the next request may come', () => {
    const { time, one, other } = limited({ rate: { limit: '6/m', burst: 2 } });
    expect([one, other, one].map((thread) => waitOf(thread()))).toEqual([0, 0, 10_000]);
    time.ms += 10_000;
    expect([other, one].map((thread) => waitOf(thread()))).toEqual([0, 10_000]);
    expect(waitOf(one(ADDRESS, 'shop'))).toBe(0);
  });

  it.each([3, 7, 999])('allows exactly the burst of %i/s', (requests) => {
    const { one } = limited({ rate: `${requests}/s` });
    expect(Array.from({ length: 1_000 }, () => one().take()).filter((above) => !above)).toHaveLength(
      requests,
    );
  });

  it('counts a request once, also if it moves to another thread', () => {
    const { one, other } = limited({ rate: '1/h' });
    const ticket = one();
    expect([ticket.take(), ticket.take()]).toEqual([undefined, undefined]);
    ticket.release();
    expect(other().take()).toBeUndefined();
  });

  it.each([
    ['client', '192.0.2.1', '::ffff:192.0.2.1', '192.0.2.2'],
    ['client', '192.0.2.1', '::FFFF:c000:201', '::ffff:c000:202'],
    ['client', '64:ff9b::c000:201', '192.0.2.1', '64:ff9b::192.0.2.2'],
    ['network', '64:ff9b::c000:201', '0:0:0:0:0:ffff:192.0.2.2', '64:ff9b::c000:301'],
    ['client', '2001:db8::1', '2001:db8::2', '2001:db8:0:1::1'],
    ['network', '192.0.2.1', '192.0.2.2', '192.0.3.1'],
    ['rule', '192.0.2.1', '2001:db8::1', undefined],
  ])('by %s counts %s with %s, but not with %s', (by, first, same, apart) => {
    const { one } = limited({ rate: { limit: '1/h', by } });
    expect(waitOf(one(first))).toBe(0);
    expect(waitOf(one(same))).toBeGreaterThan(0);
    if (apart) expect(waitOf(one(apart))).toBe(0);
  });
});

describe('The speed of a rule', () => {
  it.each([
    [1, undefined, 16],
    [16, undefined, 16],
    [1, '4MiB', 12],
    [16, '4MiB', 12],
  ])('sends 16 MiB in %i ranges with after = %s in %i s', (ranges, after, seconds) => {
    const { time, one, other } = limited({ speed: { limit: '1MiB/s', ...(after && { after }) } });
    const tickets = Array.from({ length: ranges }, (_, at) => (at % 2 ? one : other)());
    expect(download(time, tickets, (16 * MIB) / ranges).ms / 1_000).toBeCloseTo(seconds, 0);
  });

  it('makes up for late timers', () => {
    const { time, one } = limited({ speed: '1MiB/s' });
    expect(download(time, [one()], 16 * MIB, 300).ms / 1_000).toBeCloseTo(16, 0);
  });

  it('lets no response fall silent if thousands share it', () => {
    const { time, one } = limited({ speed: { limit: '10MiB/s', by: 'rule' } });
    const tickets = Array.from({ length: 5_000 }, () => one());
    expect(download(time, tickets, MIB / 4).silenceMs).toBeLessThan(30_000);
  });

  it('leaves a body that must wait to the slow path, with nothing counted', () => {
    const { one } = limited({ speed: { limit: '1kB/s', after: '2kB' }, rate: '2/h' });
    expect([3_000, 1_500, 1_500, 400].map((bytes) => one().takeWhole(bytes))).toEqual([
      false,
      true,
      false,
      true,
    ]);
  });
});

describe('The volume of a rule', () => {
  it('refuses once its bytes are sent, until the period of that client ends', () => {
    const { time, one, other } = limited({ volume: '3MiB/d' });
    for (const thread of [one, other, one]) {
      expect(thread().takeWhole(MIB)).toBe(true);
      time.ms += HOUR;
    }
    expect([waitOf(other()), waitOf(other('192.0.2.2'))]).toEqual([21 * HOUR, 0]);
    time.ms += 21 * HOUR;
    expect([1, 2, 3, 4].map(() => one().takeWhole(MIB))).toEqual([true, true, true, false]);
  });

  it('takes what a running download has sent beyond it from the next periods', () => {
    const { time, one } = limited({ volume: '2MiB/h' });
    one().sent(5 * MIB);
    expect(waitOf(one())).toBe(2 * HOUR);
    time.ms += 2 * HOUR;
    expect([1, 2].map(() => one().takeWhole(MIB))).toEqual([true, false]);
  });

  it('stays exhausted after a huge excess', () => {
    const { one } = limited({ volume: '1kB/31d' });
    one().sent(2 ** 42);
    expect(waitOf(one())).toBeGreaterThan(0);
  });
});

describe('The concurrency of a rule', () => {
  it('counts the responses of all threads, and a refused request not against the rate', () => {
    const { one, other } = limited({ concurrency: 2, rate: '3/h' });
    const tickets = [one(), other(), one()];
    expect(tickets.map((ticket) => ticket.take()?.waitMs)).toEqual([undefined, undefined, 0]);
    tickets[1]?.end();
    expect(one().take()).toBeUndefined();
  });

  it('forgets the responses of a thread that has died', () => {
    const { table, one, other } = limited({ concurrency: 1 });
    one().take();
    table.rows[0]?.fill(0);
    expect(other().take()).toBeUndefined();
  });
});

describe('The limits of rules', () => {
  it('come each from the first rule that has it', () => {
    const rules = [
      { from: ['10.0.0.0/8'], speed: false },
      { rate: false },
      { rate: '1/s', speed: '1MiB/s' },
      { speed: '2MiB/s', volume: '1GiB/d' },
    ];
    const deciders = (address: string) =>
      Object.entries(limitersUnder(rules, address) ?? {}).flatMap(([name, one]) =>
        one ? `${name} ${one.rule.name}` : [],
      );
    expect(deciders(ADDRESS)).toEqual(['speed rule-3', 'volume rule-4']);
    expect(deciders('10.0.0.1')).toEqual(['volume rule-4']);
  });

  it.each([
    [rate, [10, true, '10', '0/s', '1/0s', '1/2d', { burst: 1 }, { limit: '1/s', by: 'host' }]],
    [speed, [100, true, '1MiB', '8Mb/s', '8Mbit/s', '1MiB/m', '10B/s', { limit: '1MiB/s', after: 1 }]],
    [volume, ['50GiB', '50/d', '1GiB/32d', '0GiB/d', '-1GiB/d', '999999TiB/d', ['1GiB/d']]],
    [concurrency, [0, 1.5, '4', true, { by: 'rule' }]],
  ])('refuse wrong values (%#)', (schema, values) =>
    expect(values.filter((written) => v.is(schema, written))).toEqual([]),
  );

  it('are explained, and are features of the charter', () => {
    const keys = { speed: { limit: '2MiB/s', after: '10MiB' }, volume: '50GiB/d', concurrency: 4 };
    const written = readSite({ id: 'www', hosts: ['*'], origin: 'http://origin.test', ...keys });
    const site = { ...written, secret: new Uint8Array(32), accessKeys: [] };
    const { verdict, facts } = explainRules(site, 'www.test', '/', {});
    expect(verdict).toContain('slowed to its speed; answered with 429 above its volume or concurrency');
    expect(Object.keys(facts)).toEqual(Object.keys(keys));
    expect(featuresOf({ sites: [site] } as unknown as Charter)).toEqual(
      expect.arrayContaining(['rules.speed', 'rules.volume', 'rules.concurrency']),
    );
  });

  it('name the key and an example in an error', () => {
    const site = { id: 'www', hosts: ['*'], origin: 'http://origin.test', rules: [{ speed: '8Mb/s' }] };
    expect(() => readSite(site)).toThrow(/rule 1: speed = "8Mb\/s": expected bytes .* "2MiB\/s"/);
  });
});

it('forgets paid rates before a volume whose period still runs, when the table is full', () => {
  let ms = 1_000;
  const buckets = new RuleBuckets({ now: () => ms, monotonic: () => ms, after: () => () => undefined });
  buckets.chargePeriod('volume', 6 * HOUR, 24 * HOUR);
  ms += 12 * HOUR;
  for (let client = 0; client < 1 << 19; client += 1) buckets.charge(`rate ${client}`, 100);
  expect(buckets.chargePeriod('volume', 18 * HOUR, 24 * HOUR)).toBe(12 * HOUR);
});

describe('A spent volume', () => {
  const clock: Clock = { now: () => 0, monotonic: () => 0, after: () => () => undefined };
  const volume = '1MiB/d';
  function take(limits: RuleLimits, written: readonly Omit<Rule, 'name'>[]) {
    const rules = written.map((rule, at) => ({ name: `rule-${at + 1}`, ...rule }));
    const limiters = limitersUnder(written) ?? {};
    const ticket = limits.ticketFor({ id: 'www' as SiteId, rules }, limiters, clients.ofAddress(ADDRESS));
    const exceeded = ticket.take();
    if (!exceeded) ticket.sent(2 ** 20);
    return exceeded;
  }

  it.each([
    ['an exemption comes before it', [{ from: ['10.0.0.0/8'], volume: false }, { volume }], true],
    ['it gets an exception', [{ from: ['!10.0.0.0/8'], volume }], true],
    ['another limit comes before it', [{ path: ['/iso/*'], volume: '5GiB/d' }, { volume }], true],
    ['its limit changes', [{ volume: '2MiB/d' }], false],
  ])('of an unnamed rule is reset only by a new limit, when %s', (_, rules, isSpent) => {
    const limits = new RuleLimits(clock);
    expect(take(limits, [{ volume }])).toBeUndefined();
    expect(take(limits, rules) !== undefined).toBe(isSpent);
  });

  it('of one unnamed rule does not count for another with the same limit', () => {
    const limits = new RuleLimits(clock);
    take(limits, [{ path: ['/'], volume }, { volume }]);
    expect(take(limits, [{ path: ['/iso/*'], volume }, { volume }])).toBeUndefined();
  });

  it.each(['text/html', '*/*'])('is named with its end for a client that accepts %s', (accept) => {
    const limits = new RuleLimits(clock);
    take(limits, [{ volume }]);
    const reply = replyAboveLimit(take(limits, [{ volume }])!, Date.UTC(2027, 0, 1));
    expect(String(withErrorPage(reply, { rawHeaders: ['accept', accept] }, undefined).body.whole)).toContain(
      'The limit of 1.00 MiB in 1 d for your address is used up. Try again after Sat, 02 Jan 2027 00:00:00 GMT.',
    );
  });
});
