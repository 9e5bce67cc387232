import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Source } from '../../../../node/http/cache/source.ts';
import { BatchingSink, SeenRequests } from '../../../../node/http/tap/sinks.ts';
import { RequestTap, type Tapped } from '../../../../node/http/tap/tap.ts';
import {
  type RequestFilter,
  TAIL_PROTOCOL,
  TAIL_ROWS_MAX,
  TAILS_MAX,
  type TopRequest,
} from '../../../../protocol/admin/monitoring/request-messages.ts';
import { shownUrl } from '../../../../protocol/admin/monitoring/shown-url.ts';
import { TAIL_LEASE_MS } from '../../../../protocol/admin/monitoring/tails.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';

const clock: Clock = { now: () => 1_000, monotonic: () => 0, after: () => () => undefined };
const ALL: RequestFilter = {
  site: null,
  match: '',
  method: null,
  cache: null,
  statuses: [0, 999],
  minWaitMs: 0,
};
const PASSED: Source = { kind: 'pass', why: 'uri-miss', detail: 'freshness' };

const request = (url: string, status = 200, source: Source = { kind: 'hit' }, site = 'www'): Tapped => ({
  site,
  address: '192.0.2.7',
  method: 'GET',
  url,
  head: { rawHeaders: ['User-Agent', 'curl/8'] },
  served: { status, bytes: 10, source },
  waitMs: 1,
});

function tapped() {
  const seen = new SeenRequests();
  return {
    seen,
    tap: new RequestTap(seen, clock, Math.random),
    top: (wanted: Partial<TopRequest>, now = 0) =>
      seen.top.read({ by: 'requests', site: null, match: '', spanMs: 300_000, ...wanted }, () => true, now),
    tail: (filter: Partial<RequestFilter> = {}, now = 0, id = 'a', shown?: Set<string>) =>
      seen.tails.read({ id, filter: { ...ALL, ...filter }, shown }, now),
  };
}

describe('A shown URL', () => {
  it.each([
    ['h/a?page=2&code=4711&X-Amz-Signature=ab', 'h/a?page=2&code=…&X-Amz-Signature=…'],
    ['h/rest/ping?u=joe&p=sesame', 'h/rest/ping?u=…&p=…'],
    ['h/s/Xk3pQ9zLm2RtY7b/download', 'h/s/Xk3pQ9…/download'],
    ['h/s/KQWxnrpTZEmhcda/download', 'h/s/KQWxnr…/download'],
    ['h/v/aB3dE5gH7j%2FkL9mN1pQ3r%2BsT5uV7w', 'h/v/aB3dE5…'],
    ['h/t/kqzvhxwpmrbtnjdcfgylsaeuoiqwmznx', 'h/t/kqzvhx…'],
    ['h/go/a.test%3Ftoken%3Dsesame', 'h/go/a.test%3Ftoken%3D…'],
    ['h/a?secret', 'h/a?…'],
    ['h/a?id=1;password=x', 'h/a?id=…'],
    ['h/a;jsessionid=AB12/b#access_token=x', 'h/a;jsessionid=…/b'],
    ['h/reset/9f86d081884c7d659a2feaa0/', 'h/reset/9f86d0…/'],
    ['h/a?id=550e8400-e29b-41d4-a716-446655440000', 'h/a?id=550e84…'],
  ])('%s is %s', (url, shown) => expect([url, shown].map(shownUrl)).toEqual([shown, shown]));

  it.each([
    'h/?p=42',
    'h/index-B3x9Kq2a.js',
    'h/o/photos%2Fholiday%2Fspain%2Fbeach%2Fone.jpg',
    'h/2026/the-10-best-caches-of-2026/',
    'h/pool/linux-image-6.1.0-18-amd64_6.1.76-1_amd64.deb',
  ])('%s stays whole', (url) => expect(shownUrl(url)).toBe(url));

  it('fits into the message for a peer, whatever the client sent', () => {
    fc.assert(
      fc.property(fc.string({ unit: 'binary', maxLength: 700, size: 'max' }), (url) => {
        const { tap, tail } = tapped();
        tail();
        tap.add({ ...request(url), address: url, head: { rawHeaders: ['user-agent', url] } }, 0);
        const report = tail();
        expect(TAIL_PROTOCOL.reply.decode(TAIL_PROTOCOL.reply.encode(report))).toEqual(report);
      }),
    );
  });
});

describe('The rankings', () => {
  it.each([
    [true, 'clients', ['192.0.2.7 2', '2001:db8:1:2::/64 1', '192.0.2.8 1']],
    [false, 'clients', ['192.0.2.0/24 3', '2001:db8:1::/48 1']],
    [true, 'networks', ['192.0.2.0/24 3', '2001:db8:1::/48 1']],
    [true, 'agents', ['curl/8 3', 'app (…) 1']],
  ] as const)('with addresses kept (%s) name the %s', (keepsAddresses, of, expected) => {
    const seen = new SeenRequests(keepsAddresses);
    const tap = new RequestTap(seen, clock, Math.random);
    for (const address of ['192.0.2.7', '::ffff:192.0.2.7', '2001:db8:1:2::9'])
      tap.add({ ...request('h/'), address }, 0);
    const head = { rawHeaders: ['user-agent', 'app (550e8400-e29b-41d4-a716-446655440000)'] };
    tap.add({ ...request('h/'), address: '192.0.2.8', head }, 0);
    const { rows } = seen.senders[of].read(
      { by: 'bytes', site: null, match: '', spanMs: 60_000 },
      () => true,
      0,
    );
    expect(rows.map(({ url, requests }) => `${url} ${requests}`)).toEqual(expected);
  });

  it('find a crawler whose name follows that of a browser', () => {
    const agent =
      'Mozilla/5.0 (Linux; Android 6.0.1; Nexus 5X Build/MMB29P) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/131.0.6778.204 Mobile Safari/537.36 (compatible; Googlebot/2.1; +http://www.google.com/bot.html)';
    const seen = new SeenRequests();
    new RequestTap(seen, clock, Math.random).add(
      { ...request('h/'), head: { rawHeaders: ['user-agent', agent] } },
      0,
    );
    const query = { by: 'bytes', site: null, match: 'Googlebot', spanMs: 60_000 } as const;
    expect(seen.senders.agents.read(query, () => true, 0).rows).toMatchObject([{ url: agent }]);
  });

  it('count each failure of one URL among a flood of hits and 404s, and keep the URL of a small site', () => {
    const { tap, top } = tapped();
    tap.add(request('small/', 200, { kind: 'hit' }, 'small'), 0);
    for (let ms = 0; ms < 70_000; ms += 1) {
      tap.add(request(ms % 4 === 0 ? 'h/popular' : `h/${ms}`), ms);
      if (ms % 10 === 0) tap.add(request('h/wp-login.php', 404, PASSED), ms);
      if (ms % 1_000 === 0) tap.add(request('h/cart', 500, PASSED), ms);
    }
    expect(top({ by: 'errors' }, 70_000).rows).toMatchObject([
      { url: 'h/cart', serverErrors: 70, errorCause: '500 from the origin' },
      { url: 'h/wp-login.php', clientErrors: 7_000 },
    ]);
    const [first] = top({}, 70_000).rows;
    expect(first?.url).toBe('h/popular');
    expect(Math.abs(first!.requests / 17_500 - 1)).toBeLessThan(0.15);
    expect(top({ site: 'small' }, 70_000)).toMatchObject({
      rows: [{ url: 'small/' }],
      totals: { requests: 1 },
    });
    expect(top({}, 500_000).rows).toEqual([]);
  });

  it('keep the cause of a 5xx and of a miss apart, and tell when a URL has recovered', () => {
    const { seen, tap, top } = tapped();
    tap.add(request('h/a', 504, { kind: 'miss', error: 'ORIGIN_TIMEOUT' }), 0);
    tap.add(request('h/a', 404, PASSED), 0);
    expect(seen.top.failureOf('www', 'h/a', 0)).toMatch(/^504 ORIGIN_TIMEOUT/);
    tap.add(request('h/a', 200, PASSED), 60_000);
    expect(seen.top.failureOf('www', 'h/a', 60_000)).toBeUndefined();
    expect(top({ by: 'misses' }).rows).toMatchObject([{ misses: 3, missCause: 'no lifetime' }]);
  });
});

describe('A tail', () => {
  it('gets every request that its filter selects, also from a busy thread', () => {
    const { seen, tail } = tapped();
    const sink = new BatchingSink();
    const tap = new RequestTap(sink, clock, Math.random, 1 / 4);
    tail({ match: '/rare' });
    sink.exchange(seen.orders(0));
    for (let count = 0; count < 10_000; count += 1) tap.add(request(count % 1_000 ? 'h/a' : 'h/rare'), 0);
    seen.addBatch(structuredClone(sink.exchange([])), 0);
    expect(tail()).toMatchObject({
      requests: Array(10).fill({ url: 'h/rare', network: '192.0.2.0' }),
      skipped: 0,
    });
  });

  it('counts what its reader is too slow for, and ends without one', () => {
    const { seen, tap, tail } = tapped();
    tail();
    for (let ms = 0; ms < 5_000; ms += 1) tap.add(request('h/a'), ms);
    const { requests, skipped } = tail({}, 5_000);
    expect([requests.length, skipped]).toEqual([TAIL_ROWS_MAX, 5_000 - TAIL_ROWS_MAX]);
    expect(seen.orders(5_000 + TAIL_LEASE_MS)).toEqual([]);
    expect(tail({}, 5_000 + TAIL_LEASE_MS).isNew).toBe(true);
  });

  it('tells nothing about a credential or a withheld site, not even by a count', () => {
    const { tap, tail } = tapped();
    const read = () => [tail({ match: 'token=s' }), tail({}, 0, 'b', new Set(['other']))];
    read();
    for (let count = 0; count < 2 * TAIL_ROWS_MAX; count += 1) tap.add(request('h/a?token=secret'), 0);
    expect(read()).toMatchObject(Array(2).fill({ requests: [], skipped: 0 }));
  });

  it('is refused above the limit, until another has ended', () => {
    const { tail } = tapped();
    for (let id = 0; id < TAILS_MAX; id += 1) tail({}, 0, String(id));
    expect(() => tail()).toThrow('16 tails');
    expect(tail({}, TAIL_LEASE_MS).isNew).toBe(true);
  });
});
