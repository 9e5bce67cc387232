import { parse } from 'smol-toml';
import { describe, expect, it } from 'vitest';
import { Clocks } from '../../../../node/admin/monitor/clocks.ts';
import { failingSitesOf, failureLines } from '../../../../node/admin/rpc/results/clients.ts';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { OtherClock } from '../../../../protocol/admin/monitoring/clock-check.ts';
import { emptyTally } from '../../../../protocol/admin/monitoring/response-counts.ts';
import { type Failed, SiteEvidence } from '../../../../protocol/admin/monitoring/site-evidence.ts';
import { SiteHistory } from '../../../../protocol/admin/monitoring/site-history.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { problem } from '../../../../protocol/core/problems.ts';
import { deadEndOf } from '../../../../protocol/sites/dead-ends.ts';

const DAY = 86_400_000;
const PAGES = ['/', '/a', '/b', '/c'];
const NETWORKS = ['n1', 'n2', 'n3'];
const fresh = (count: number) => Array.from({ length: count }, (_, index) => `/new/${index}`);

/** A site whose `PAGES` have worked a minute ago. */
function site({ isPersonal = false, pages = PAGES } = {}) {
  const evidence = new SiteEvidence();
  let now = 0;
  const self = {
    work(paths: readonly string[], network = 'n1', isForwarded = true) {
      for (const path of paths)
        if (evidence.worked(path, network, isForwarded, ++now)) evidence.remember(path, isPersonal, now);
      return self;
    },
    fail(status: number, paths: readonly string[], networks = ['n1'], cause: Partial<Failed> = {}) {
      for (const network of networks)
        for (const path of paths)
          evidence.failed({ status, path, network, isForwarded: !cause.rule, ...cause }, ++now);
      return self;
    },
    wait(seconds: number) {
      now += 1000 * seconds;
      return self;
    },
    status: (changedAt?: number) => evidence.failure(changedAt, now)?.status,
  };
  return self.work(pages).wait(60);
}
/** A time between the good responses of `site` and what follows. */
const CHANGED = 30_000;

describe('SiteEvidence', () => {
  it.each([400, 401, 403, 404, 500])('ignores one client that gets %d, for any URL', (status) => {
    expect(site().fail(status, fresh(500)).wait(60).status()).toBeUndefined();
    const withBystander = site().fail(status, PAGES).work(['/hit'], 'n2', false).fail(status, PAGES);
    expect(withBystander.status()).toBeUndefined();
  });

  it('ignores one client that gets 503 while another gets hits', () => {
    const seen = site().fail(503, fresh(9)).work(PAGES, 'n2', false).fail(503, fresh(9));
    expect(seen.wait(60).status()).toBeUndefined();
  });

  it('ignores many scanners, also after a change', () => {
    const seen = site().fail(404, fresh(500), NETWORKS).fail(403, fresh(9), NETWORKS, { rule: 'admin' });
    expect(seen.status(CHANGED)).toBeUndefined();
  });

  it('ignores the 401 that clients of a registry get before their token', () =>
    expect(site({ isPersonal: true }).fail(401, PAGES, NETWORKS).status(CHANGED)).toBeUndefined());

  it('ignores a deleted page, a blocked file, a blocked crawler and a rate limit', () => {
    expect(site().fail(404, ['/a'], NETWORKS).status()).toBeUndefined();
    expect(
      site({ pages: ['/a'] })
        .fail(403, ['/a'], NETWORKS, { rule: 'leak' })
        .status(CHANGED),
    ).toBeUndefined();
    const crawled = site()
      .work(['/visited'])
      .wait(20)
      .fail(403, PAGES, NETWORKS, { rule: 'bots', isSelective: true });
    expect(crawled.status(CHANGED)).toBeUndefined();
    expect(site().fail(429, PAGES, NETWORKS).status(CHANGED)).toBeUndefined();
  });

  it('reports URLs that have worked and now fail for several networks, or since a change', () => {
    expect(site().fail(403, PAGES, NETWORKS).status()).toBe(403);
    expect(site().fail(404, PAGES).status(CHANGED)).toBe(404);
    expect(site().fail(403, PAGES, ['n1'], { rule: 'wide' }).status(CHANGED)).toBe(403);
    expect(site().fail(403, PAGES, NETWORKS, { rule: 'office', isSelective: true }).status(CHANGED)).toBe(
      403,
    );
  });

  it('reports an origin that answers only server errors', () => {
    expect(site().fail(503, ['/a', '/a', '/a']).status()).toBe(503);
    expect(site().fail(500, PAGES).status()).toBe(500);
    expect(site({ pages: [] }).fail(502, ['/x', '/x', '/x']).status()).toBe(502);
  });

  it('waits before it reports an origin that fails only new URLs of one client', () => {
    const seen = site().fail(503, fresh(3));
    expect([seen.status(), seen.wait(10).status()]).toEqual([undefined, 503]);
  });

  it('does not report an origin whose errors alternate with good responses', () => {
    const seen = site();
    for (let round = 0; round < 5; round += 1) seen.fail(503, fresh(9)).wait(15).work(['/a']);
    expect(seen.fail(503, fresh(9)).wait(15).status()).toBeUndefined();
  });

  it('ends a failure with a good response, with a change, or after two minutes without an error', () => {
    const failing = () => site().fail(503, PAGES, NETWORKS);
    expect(failing().work(PAGES).status()).toBeUndefined();
    expect(failing().wait(11).work(fresh(1)).status()).toBeUndefined();
    expect(failing().wait(2).status(61_000)).toBeUndefined();
    expect([failing().wait(100).status(), failing().wait(121).status()]).toEqual([503, undefined]);
  });
});

describe('deadEndOf', () => {
  const endOf = (rules: string, hosts = ['www.test', 'test']) =>
    deadEndOf(readSite({ id: 'www', hosts, origin: 'http://origin.test', ...parse(`rules = [${rules}]`) }));

  it.each([
    ['{ respond = 403 }', 403],
    ['{ path = ["/*"], method = ["GET"], respond = 503 }', 503],
    ['{ path = ["/*"], respond = 302, location = "/new/$1" }', 302],
    ['{ respond = 301, location = "https://www.test/" }', 301],
  ])('finds that no client gets past %s', (rules, status) =>
    expect(endOf(rules)).toEqual({ rule: 'rule-1', status }),
  );

  it.each([
    '{ respond = 410 }',
    '{ path = ["/admin/*"], respond = 403 }',
    '{ path = ["!/public/*"], respond = 403 }',
    '{ path = ["/public/*"], respond = false }, { respond = 403 }',
    '{ path = ["/a"], respond = 301, location = "https://other.test/" }, { respond = 404 }',
    '{ method = ["!GET"], respond = 405 }',
    '{ from = ["!10.0.0.0/8"], respond = 403 }',
    '{ respond = 301, location = "https://other.test/" }',
    '{ host = ["test"], respond = 301, location = "https://www.test/" }',
  ])('accepts %s', (rules) => {
    expect(endOf(rules)).toBeUndefined();
    expect(endOf(rules, ['*'])).toBeUndefined();
  });
});

describe('The first line', () => {
  it('names the most widespread failure, its age, its PoPs and the number of others', () => {
    const failing = (id: string, since: number) => ({
      ...problem('SITE_FAILING', `${id} fails`, 'x', id),
      since,
    });
    const pops = [
      { name: 'b', problems: [failing('img', 0), failing('www', 9_000)] },
      { name: 'a', problems: [failing('www', 5_000), problem('NO_PEER', 'no peer', null)] },
    ];
    expect(failureLines(failingSitesOf(pops, 45_000), true, 45_000)).toEqual({
      problem: 'Www fails.',
      effect: 'It began 40 s ago, and affects a and b. 1 more site fails.',
    });
  });
});

describe('Clocks', () => {
  /** Returns the problem of a PoP whose clock jumps after it has heard clocks that are ahead by these times. */
  function problemOf(jumpMs: number, origins: readonly number[], peers: readonly number[] = []) {
    let now = 10 * DAY;
    const clock = { now: () => now, monotonic: () => 0, after: () => () => undefined };
    const originClock = new OtherClock(clock);
    const clocks = new Clocks(clock, originClock);
    for (const aheadMs of origins) originClock.add(now + aheadMs);
    for (const [index, aheadMs] of peers.entries()) clocks.reported(`pop${index}` as PopId, now + aheadMs);
    now += jumpMs;
    return [...clocks.problems()][0]?.what;
  }

  it('blames the PoP that most others contradict', () => {
    expect(problemOf(0, [2 * DAY - 700])).toBe('the clock is 2 d behind the origin');
    expect(problemOf(2 * DAY, [0], [0])).toBe('the clock is 2 d ahead of the other PoPs');
  });

  it.each([
    [[5_000, 5_000], false],
    [[5_000, 5_000, 5_000], true],
    [[100, 9_000, 9_000, 9_000, 9_000], false],
  ])('tells a small error from late reports (%j)', (lagsMs, isWrong) => {
    const clock = { now: () => DAY, monotonic: () => 0, after: () => () => undefined };
    const clocks = new Clocks(clock, new OtherClock(clock));
    for (const lagMs of lagsMs) clocks.reported('peer' as PopId, DAY - lagMs);
    expect([...clocks.problems()]).toHaveLength(Number(isWrong));
  });

  it('does not blame a PoP for one wrong peer or origin', () => {
    expect(problemOf(0, [0], [DAY])).toBeUndefined();
    expect(problemOf(0, [], [0, DAY])).toBeUndefined();
    expect(problemOf(0, [DAY], [0])).toBeUndefined();
    expect(problemOf(0, [-DAY, 0, DAY])).toBeUndefined();
  });
});

describe('SiteHistory', () => {
  it('continues the saved steps of an earlier run, also if it has begun to record', () => {
    const [before, after] = [new SiteHistory(), new SiteHistory()];
    const gained = new Map([['www', { ...emptyTally(), requests: 60 }]]);
    before.add(3_600_000, 3_615_000, gained);
    const saved = before.takeChanged();
    for (const history of [before, after]) history.add(3_617_000, 3_619_000, gained);
    for (const [, step] of saved) after.restore(step);
    for (const spanMs of [60_000, 3_000_000])
      expect(after.read('www', spanMs, 3_619_000)).toEqual(before.read('www', spanMs, 3_619_000));
  });

  it('returns rates by site, with gaps, and forgets what is older than its span', () => {
    const history = new SiteHistory();
    const gain = (requests: number) => new Map(['a', 'b'].map((id) => [id, { ...emptyTally(), requests }]));
    const read = (id: string | undefined, now: number) =>
      history.read(id, 30_000, now).map((step) => step?.requests);
    history.add(DAY, DAY + 20_000, gain(40));
    expect(read('a', DAY + 30_000)).toEqual([2, 2, undefined, undefined]);
    expect(read(undefined, DAY + 30_000)).toEqual([4, 4, undefined, undefined]);
    history.add(DAY + 900_000, DAY + 905_000, gain(5));
    expect(read('a', DAY + 915_000)).toEqual([undefined, undefined, 1, undefined]);
    expect(history.rates(DAY + 915_000)('b').requests).toBe(1);
  });
});
