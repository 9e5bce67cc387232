import { describe, expect, it } from 'vitest';
import { COOKIE_BYTES, Cookies } from '../../../node/dns/server/cookie.ts';
import { RateLimit } from '../../../node/dns/server/rate-limit.ts';
import { addressBytes } from '../../../node/platform/address.ts';
import { createWorld, optionOf, query } from './world.ts';

const hex = (text: string) => Buffer.from(text, 'hex');

describe('DNS cookies', () => {
  it('matches the test vector of RFC 9018 appendix A.1', () => {
    const cookies = new Cookies(hex('e5e973e5a6b2a43f48e7dc849e37bfcf'));
    const out = new Uint8Array(COOKIE_BYTES);
    const client = addressBytes('198.51.100.100')!;
    cookies.write(out, 0, hex('2464c4abcf10c957'), 0, client, 1_559_731_985);
    expect(Buffer.from(out).toString('hex')).toBe('2464c4abcf10c957010000005cf79f111f8130c3eee29480');
    expect(cookies.valid(out, 0, COOKIE_BYTES, client, 1_559_731_985 + 1800)).toBe(true);
  });

  it('accepts a cookie only from the same client within one hour', () => {
    const cookies = new Cookies(hex('e5e973e5a6b2a43f48e7dc849e37bfcf'));
    const out = new Uint8Array(COOKIE_BYTES);
    const client = addressBytes('2001:db8::1')!;
    cookies.write(out, 0, hex('0102030405060708'), 0, client, 10_000);
    const valid = (at: number, from = client) => cookies.valid(out, 0, COOKIE_BYTES, from, at);
    expect(valid(10_000)).toBe(true);
    expect(valid(13_600)).toBe(true);
    expect(valid(13_601)).toBe(false);
    expect(valid(9_600)).toBe(false);
    expect(valid(10_000, addressBytes('2001:db8::2')!)).toBe(false);
    for (let i = 0; i < COOKIE_BYTES; i += 1) {
      const forged = Uint8Array.from(out);
      forged[i]! ^= 1;
      // This includes the reserved bytes, which are hashed as received (RFC 9018 §4.2).
      expect(cookies.valid(forged, 0, COOKIE_BYTES, client, 10_000), `byte ${i}`).toBe(false);
    }
    expect(cookies.valid(out, 0, 16, client, 10_000)).toBe(false);
  });

  it('returns a server cookie if the client sends a cookie of valid length', () => {
    const world = createWorld();
    const ask = (data: Uint8Array) => world.ask('cdn.example', 'A', { edns: { options: [[10, data]] } });
    const given = optionOf(ask(hex('0102030405060708')), 10)!;
    expect(given.length).toBe(24);
    expect(given.subarray(0, 8).toString('hex')).toBe('0102030405060708');
    for (const length of [0, 1, 7, 9, 15, 41])
      expect(ask(Buffer.alloc(length)).rcode, `${length}`).toBe('FORMERR');
    expect(ask(Buffer.alloc(40)).rcode).toBe('NOERROR');
    // A query without a question only requests a cookie (RFC 7873 §5.4).
    const bare = query('x', 'A', { edns: { options: [[10, hex('0102030405060708')]] } });
    const bytes = Buffer.concat([bare.subarray(0, 12), bare.subarray(12 + 3 + 4)]);
    bytes.writeUInt16BE(0, 4);
    const answer = world.raw(bytes)!;
    expect(answer[3]! & 15).toBe(0);
    expect(answer.length).toBe(12 + 11 + 4 + 24);
  });
});

describe('RateLimit', () => {
  const limits = { answersPerSecond: 10, errorsPerSecond: 2, slip: 2 };

  it('alternately drops and truncates responses above the rate of a client prefix', () => {
    const world = createWorld({ rateLimit: limits });
    const outcome = (name = 'cdn.example', client = '203.0.113.5') => {
      const answer = world.raw(query(name, 'A'), client);
      if (!answer) return 'none';
      return answer[2]! & 2 ? 'cut' : 'sent';
    };
    expect(Array.from({ length: 10 }, () => outcome())).toEqual(new Array(10).fill('sent'));
    expect(Array.from({ length: 4 }, (_, i) => outcome('cdn.example', `203.0.113.${i}`))).toEqual([
      'none',
      'cut',
      'none',
      'cut',
    ]);
    expect(outcome('cdn.example', '203.0.114.1')).toBe('sent');
    world.time.nowMs += 100;
    expect(outcome()).toBe('sent');
    expect(outcome()).toBe('none');
    expect(
      ['x.cdn.example', 'y.cdn.example', 'z.other.example'].map((name) => outcome(name, '203.0.115.1')),
    ).toEqual(['sent', 'sent', 'cut']);
  });

  it('sends a forged address fewer bytes than the attacker sends', () => {
    const world = createWorld({ rateLimit: limits });
    const asked = query('long.cdn.example', 'TXT', {
      edns: { size: 4096, options: [[3, new Uint8Array(0)]] },
    });
    const sizes = Array.from({ length: 100 }, () => world.raw(asked, '127.0.66.1')?.length ?? 0);
    expect(Math.max(...sizes.slice(limits.answersPerSecond))).toBeLessThanOrEqual(asked.length);
  });

  it('exempts TCP, valid cookies and loopback', () => {
    const world = createWorld({ rateLimit: limits });
    const cookie = optionOf(
      world.ask('cdn.example', 'A', { edns: { options: [[10, hex('0102030405060708')]] } }),
      10,
    )!;
    const trusted = query('cdn.example', 'A', { edns: { options: [[10, cookie]] } });
    const forged = query('cdn.example', 'A', {
      edns: { options: [[10, hex('01020304050607080100000000000000ffffffffffffffff')]] },
    });
    let refused = 0;
    for (let i = 0; i < 40; i += 1) {
      expect(world.raw(trusted)![2]! & 2).toBe(0);
      expect(world.raw(query('cdn.example', 'A'), '203.0.113.50', 'tcp')![2]! & 2).toBe(0);
      expect(world.raw(query('cdn.example', 'A'), '127.0.0.1')![2]! & 2).toBe(0);
      expect(world.raw(query('cdn.example', 'A'), '::1')![2]! & 2).toBe(0);
      const answer = world.raw(forged);
      if (!answer || answer[2]! & 2) refused += 1;
    }
    expect(refused).toBeGreaterThan(20);
  });

  it('does not limit responses if the rate is 0', () => {
    const limit = new RateLimit({ answersPerSecond: 0, errorsPerSecond: 0, slip: 0 }, 1);
    for (let i = 0; i < 1000; i += 1)
      expect(limit.check(Uint8Array.of(203, 0, 113, 1), i % 2 === 0, 5)).toBe('send');
  });
});
